//! End-to-end tests of the built program.

mod closed;
mod consumers;
mod demo;
mod durable;
mod files;
mod filters;
mod gateway;
mod groups;
mod health;
mod input;
mod leaves;
mod log;
mod manual;
mod mesh;
mod network;
mod promised;
mod real;
mod recovery;
mod requests;
mod six;
mod support;
