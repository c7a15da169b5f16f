//! The operations on a filter set.

use crate::client::{Client, DurableFields, Sharing};
use crate::encode;
use crate::failure::Failure;
use crate::filter::Filter;
use crate::operation::Operation;
use enroute_client::{ClientError, Refusal, filter_set};
use pyo3::prelude::*;

#[pyclass(frozen, module = "enroute_pubsub._native")]
pub(crate) struct FilterSet {
    client: Py<Client>,
    name: String,
}

impl FilterSet {
    /// Runs a request at the set's home.
    fn call<T, F: Future<Output = Result<T, ClientError>> + Send>(
        &self,
        request: impl FnOnce(filter_set::FilterSet) -> F + Send + 'static,
    ) -> Result<Operation, Failure>
    where
        T: for<'py> IntoPyObject<'py> + Send + 'static,
    {
        let (session, name) = (self.client.get().session()?, self.name.clone());
        Ok(Operation::new(async move {
            let known = session.filter_sets.lock().get(&name).cloned();
            let set = match known {
                Some(set) => set,
                None => session.client.filter_set(&name).await?,
            };
            let result = request(set.clone()).await;
            // After a failure, the set may not exist yet, or may have another home.
            match result {
                Ok(_) => session.filter_sets.lock().insert(name.clone(), set),
                Err(_) => session.filter_sets.lock().remove(&name),
            };
            result.map_err(|error| match error {
                ClientError::Refused(Refusal::UnknownName { .. }) => {
                    Failure::new("unknown_set", format_args!("no set is named '{name}'"))
                }
                error => error.into(),
            })
        }))
    }
}

#[pymethods]
impl FilterSet {
    #[new]
    fn new(client: Py<Client>, name: String) -> FilterSet {
        FilterSet { client, name }
    }

    fn create(&self, within: Option<&Filter>, options: DurableFields) -> Result<Operation, Failure> {
        let (within, options) = (within.map(Filter::parsed), options.into_options()?);
        self.call(|set| async move { set.create(within, options).await.map(drop) })
    }

    fn put(&self, name: String, filter: &Filter) -> Result<Operation, Failure> {
        let filter = filter.parsed();
        self.call(|set| async move { set.put(&name, filter).await.map(drop) })
    }

    /// The result is the number of stored filters, and the name, error code and cause of each refused one.
    fn put_many(&self, filters: Vec<(String, Bound<'_, Filter>)>) -> Result<Operation, Failure> {
        let filters: Vec<_> = filters.into_iter().map(|(name, filter)| (name, filter.get().parsed())).collect();
        self.call(|set| async move {
            let report = set.put_many(filters).await?;
            let refused = report.refused.into_iter().map(|refused| {
                let Failure { code, cause } = ClientError::from(refused.reason).into();
                (refused.name.to_string(), code, cause)
            });
            Ok((report.stored, refused.collect::<Vec<_>>()))
        })
    }

    /// The result is the numbers of stored, unchanged and removed filters.
    fn replace(&self, prefix: String, filters: Vec<(String, Bound<'_, Filter>)>) -> Result<Operation, Failure> {
        let filters: Vec<_> = filters.into_iter().map(|(name, filter)| (name, filter.get().parsed())).collect();
        self.call(|set| async move {
            let report = set.replace(&prefix, filters).await?;
            Ok((report.stored, report.unchanged, report.removed))
        })
    }

    fn remove(&self, name: String) -> Result<Operation, Failure> {
        self.call(|set| async move { set.remove(&name).await })
    }

    /// The result is one page, and the name after which the next one starts.
    fn page(&self, prefix: String, after: Option<String>, limit: u32) -> Result<Operation, Failure> {
        self.call(move |set| async move {
            let page = set.list(&prefix, after.as_deref(), limit).await?;
            let filters = page.filters.into_iter().map(|it| (it.name.to_string(), Filter::from(it.filter)));
            Ok((filters.collect::<Vec<_>>(), page.next.map(|name| name.to_string())))
        })
    }

    fn matches(&self, data: &Bound<'_, PyAny>) -> PyResult<Operation> {
        let event = encode::event(data, None)?;
        Ok(self.call(|set| async move {
            Ok(set.matches(&event).await?.iter().map(ToString::to_string).collect::<Vec<_>>())
        })?)
    }

    fn consume(&self, sharing: Sharing) -> Result<Operation, Failure> {
        let (session, name) = (self.client.get().session()?, self.name.clone());
        Ok(Operation::new(async move {
            let set = session.client.filter_set(&name).await?;
            session.start(sharing.apply(set.consumer())?).await
        }))
    }
}
