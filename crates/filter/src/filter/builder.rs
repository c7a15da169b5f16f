//! A builder for filters, as an alternative to parsing text.

use crate::{Comparison, Conjunction, Constraint, Filter, Limit, LimitExceeded, Limits, Test, ValueRef};

/// Builds a filter from conditions that must all hold. See [`Filter::builder`].
#[derive(Clone, Debug, Default)]
pub struct FilterBuilder {
    constraints: Vec<Constraint>,
}

impl Filter {
    /// Starts a filter whose conditions are joined with AND. Use [`Filter::or`] for alternatives.
    ///
    /// ```
    /// # use enroute_filter::Filter;
    /// let filter = Filter::builder().eq("kind", "reading").ge("celsius", 30).present("site").build()?;
    /// assert_eq!(filter, "kind = 'reading' AND celsius >= 30 AND site IS NOT NULL".parse()?);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    pub fn builder() -> FilterBuilder {
        FilterBuilder::default()
    }
}

impl FilterBuilder {
    /// Requires the attribute to equal `value`.
    #[must_use]
    pub fn eq<'a>(self, attribute: &str, value: impl Into<ValueRef<'a>>) -> FilterBuilder {
        self.test(attribute, Test::compare(Comparison::Eq, value))
    }

    /// Requires the attribute to be present, of the same type as `value`, and different from it.
    #[must_use]
    pub fn ne<'a>(self, attribute: &str, value: impl Into<ValueRef<'a>>) -> FilterBuilder {
        self.test(attribute, Test::compare(Comparison::Ne, value))
    }

    /// Requires the attribute to be less than `value`.
    #[must_use]
    pub fn lt<'a>(self, attribute: &str, value: impl Into<ValueRef<'a>>) -> FilterBuilder {
        self.test(attribute, Test::compare(Comparison::Lt, value))
    }

    /// Requires the attribute to be less than or equal to `value`.
    #[must_use]
    pub fn le<'a>(self, attribute: &str, value: impl Into<ValueRef<'a>>) -> FilterBuilder {
        self.test(attribute, Test::compare(Comparison::Le, value))
    }

    /// Requires the attribute to be greater than `value`.
    #[must_use]
    pub fn gt<'a>(self, attribute: &str, value: impl Into<ValueRef<'a>>) -> FilterBuilder {
        self.test(attribute, Test::compare(Comparison::Gt, value))
    }

    /// Requires the attribute to be greater than or equal to `value`.
    #[must_use]
    pub fn ge<'a>(self, attribute: &str, value: impl Into<ValueRef<'a>>) -> FilterBuilder {
        self.test(attribute, Test::compare(Comparison::Ge, value))
    }

    /// Requires the attribute to be present.
    #[must_use]
    pub fn present(self, attribute: &str) -> FilterBuilder {
        self.test(attribute, Test::Present)
    }

    /// Requires the attribute to pass a test, such as [`Test::one_of`], [`Test::between`] or [`Test::prefix`].
    #[must_use]
    pub fn test(mut self, attribute: &str, test: Test) -> FilterBuilder {
        self.constraints.push(Constraint::new(attribute, test));
        self
    }

    /// Builds the filter. If its conditions contradict each other, it matches nothing.
    ///
    /// # Errors
    /// Fails if an attribute name or the filter exceeds a limit.
    pub fn build(self) -> Result<Filter, LimitExceeded> {
        let limits = Limits::default();
        self.constraints.into_iter().try_fold(Filter::always(), |filter, constraint| {
            limits.check(Limit::AttributeName, constraint.attribute().len())?;
            let one = Conjunction::new([constraint]).map_or_else(Filter::never, Filter::from);
            filter.and(&one, &limits)
        })
    }
}
