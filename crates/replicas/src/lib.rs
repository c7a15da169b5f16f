//! Replicated brokers: three processes that act as one broker.
