//! A broker, a gateway, and what clients of HTTP and MQTT make of them.

mod browser;
mod everywhere;
mod forms;
mod guard;
mod health;
mod hostile;
mod mqtt;
mod openapi;
mod page;
mod publish;
mod reload;
mod rules;
mod site;
mod subscribe;
