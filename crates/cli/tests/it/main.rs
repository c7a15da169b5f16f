//! Runs the built program, as a shell does.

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
mod program;
mod promised;
mod real;
mod recovery;
mod requests;
mod six;
