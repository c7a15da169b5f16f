//! Listing the MQTT clients of a broker's gateway.

use crate::{Client, ClientError};
use enroute_types::{Command, DevicePage, MqttStatus, Reply, StatusExt};
use futures::future::BoxFuture;

/// The source from which a broker reports MQTT clients. A gateway implements it, because the broker does not see them.
pub trait DeviceDirectory: Send + Sync {
    /// Returns the totals, and the devices with the largest backlogs. `None` means that MQTT is not served any more.
    fn status(&self) -> BoxFuture<'static, Option<MqttStatus>>;

    /// Returns one page of devices, as [`Client::devices`] describes it. An error is a description of the cause.
    fn page(&self, search: String, after: Option<String>) -> BoxFuture<'static, Result<DevicePage, String>>;
}

impl Client {
    /// Returns the extension of the broker's status. Unlike the whole status, its cost does not grow with the number of
    /// clients. Needs the admin right.
    ///
    /// # Errors
    /// [`ClientError::Refused`] without that right.
    #[doc(hidden)]
    pub async fn status_ext(&self) -> Result<StatusExt, ClientError> {
        match self.execute(Command::Status).await? {
            Reply::Status(status) => Ok(*status),
            _ => Err(ClientError::protocol("the reply is not a status")),
        }
    }

    /// Lists the MQTT clients whose id, user or address contains `search`, a page at a time. `after` is
    /// [`DevicePage::next`] of the previous page. Needs the admin right.
    ///
    /// # Errors
    /// [`ClientError::Refused`] without that right, or if the broker's release cannot list devices.
    #[doc(hidden)]
    pub async fn devices(&self, search: &str, after: Option<&str>) -> Result<DevicePage, ClientError> {
        let command = Command::ListDevices { search: search.to_owned(), after: after.map(str::to_owned) };
        match self.execute(command).await? {
            Reply::Devices(page) => Ok(page),
            _ => Err(ClientError::protocol("the reply is not a list of devices")),
        }
    }
}
