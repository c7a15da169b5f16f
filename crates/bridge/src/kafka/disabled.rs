//! Refuses `[[kafka]]` tables in a build without the feature `kafka`.

use crate::failure::Failure;
use serde::Deserialize;
use std::path::Path;

#[derive(Deserialize)]
pub(crate) struct KafkaSettings {
    pub(crate) name: String,
}

pub(crate) enum Kafka {}

impl KafkaSettings {
    pub(crate) fn load(self, _: &Path) -> Result<Kafka, Failure> {
        Err(Failure::permanent("this enroute-bridge was built without Kafka").hint("build it with `--features kafka`"))
    }
}
