//! Tests a gateway and its broker through HTTP and MQTT clients.

mod advertise;
mod api;
mod batches;
mod browser;
mod documents;
mod everywhere;
mod forms;
mod guard;
mod health;
mod hostile;
mod jwt;
mod limits;
mod live;
mod mqtt;
mod openapi;
mod operator;
mod otlp;
mod page;
mod publish;
mod readers;
mod reload;
mod rules;
mod site;
mod socket;
mod subscribe;
mod throttling;
