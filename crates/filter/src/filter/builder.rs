//! A builder for filters, as an alternative to parsing text.

use crate::formula::{ARRAY_SUFFIX, ELEMENT, Quantifier, Quantity};
use crate::{Comparison, Conjunction, Constraint, Filter, Limit, LimitExceeded, Limits, Test, ValueRef};

/// Builds a filter from conditions that must all hold. See [`Filter::builder`].
#[derive(Clone, Debug, Default)]
pub struct FilterBuilder {
    constraints: Vec<Constraint>,
    /// The attributes of arrays, each with a test that some element must pass.
    elements: Vec<(String, Test)>,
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

    /// Requires an element of the array to equal `value`, like `'rush' IN tags`.
    ///
    /// ```
    /// # use enroute_filter::Filter;
    /// assert_eq!(Filter::builder().has_element("tags", "rush").build()?, "'rush' IN tags".parse()?);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    #[must_use]
    pub fn has_element<'a>(self, array: &str, value: impl Into<ValueRef<'a>>) -> FilterBuilder {
        self.any_element(array, Test::compare(Comparison::Eq, value))
    }

    /// Requires an element of the array to pass a test, like `ANY(t IN tags WHERE t PREFIX 'r')`.
    #[must_use]
    pub fn any_element(mut self, array: &str, test: Test) -> FilterBuilder {
        let name = array.strip_suffix(ARRAY_SUFFIX).unwrap_or(array);
        self.elements.push((format!("{name}{ARRAY_SUFFIX}"), test));
        self
    }

    /// Builds the filter. If its conditions contradict each other, it matches nothing.
    ///
    /// # Errors
    /// Fails if an attribute name or the filter exceeds a limit.
    pub fn build(self) -> Result<Filter, LimitExceeded> {
        let limits = Limits::default();
        let filter_of = |conjunction: Option<Conjunction>| conjunction.map_or_else(Filter::never, Filter::from);
        let mut filter = Filter::always();
        for constraint in self.constraints {
            limits.check(Limit::AttributeName, constraint.attribute().len())?;
            filter = filter.and(&filter_of(Conjunction::new([constraint])), &limits)?;
        }
        for (array, test) in self.elements {
            limits.check(Limit::AttributeName, array.len())?;
            let body = filter_of(Conjunction::new([Constraint::new(ELEMENT, test)]));
            let quantifier = Quantifier::new(Quantity::Any, array.into(), body).filter(Quantifier::is_valid);
            filter = filter.and(&filter_of(quantifier.and_then(Quantifier::into_conjunction)), &limits)?;
        }
        Ok(filter)
    }
}
