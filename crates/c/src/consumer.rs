//! Consumers of durable subscriptions and queue groups, and their acknowledgements.

use crate::failure::{Failure, ffi_call};
use crate::pointers::{handle, into_handle, optional_text, required, take_handle, text, write};
use crate::poll::Prefetcher;
use crate::{enroute_client, enroute_code, enroute_event};
use ::enroute_client::consumer::{Consumer, ConsumerBuilder, Retry};
use ::enroute_client::{Answers, ClientError, DurableOptions, Filter};
use futures::StreamExt;
use std::ffi::{c_char, c_int};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

/// A source of events: a durable subscription, a queue group, or the replies to a request.
#[derive(Debug)]
pub struct enroute_consumer {
    /// Locked by the waiting thread, because a source wakes only one.
    source: Arc<tokio::sync::Mutex<Source>>,
    prefetcher: Prefetcher,
}

// The type was released with this trait.
impl std::panic::UnwindSafe for enroute_consumer {}

#[derive(Debug)]
pub(crate) enum Source {
    Events(Consumer),
    Replies(Answers),
}

impl enroute_consumer {
    pub(crate) fn new(source: Source) -> enroute_consumer {
        enroute_consumer { source: Arc::new(source.into()), prefetcher: Prefetcher::default() }
    }

    /// Subscribes. A `max_in_flight` of 0 selects the default.
    async fn start(
        mut builder: ConsumerBuilder,
        max_in_flight: u16,
        key: Option<&str>,
    ) -> Result<enroute_consumer, ClientError> {
        if max_in_flight > 0 {
            builder = builder.max_in_flight(max_in_flight);
        }
        if let Some(key) = key {
            builder = builder.key(key);
        }
        // A C program reads the client's counters of losses instead.
        Ok(enroute_consumer::new(Source::Events(builder.ignore_losses().await?)))
    }

    async fn next(source: Arc<tokio::sync::Mutex<Source>>) -> Result<enroute_event, Failure> {
        match &mut *source.lock().await {
            Source::Events(consumer) => {
                let message = consumer.next().await.and_then(Result::ok).ok_or_else(|| ended(consumer.ended()))?;
                let mut event = enroute_event::delivered(&message);
                event.redeliveries = message.redeliveries();
                event.unsettled = Mutex::new(message.split().1);
                Ok(event)
            }
            Source::Replies(replies) => {
                let complete = || Failure::new(enroute_code::ENROUTE_CLOSED, "there are no more replies");
                Ok(enroute_event::new(&StreamExt::next(replies).await.ok_or_else(complete)??))
            }
        }
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// A client reconnects by itself, so a consumer that ends as disconnected has been closed or replaced.
fn ended(reason: Option<ClientError>) -> Failure {
    match reason {
        Some(ClientError::Disconnected { reason }) => Failure::new(enroute_code::ENROUTE_CLOSED, reason),
        Some(error) => error.into(),
        None => Failure::closed(),
    }
}

/// # Safety
/// As for [`optional_text`].
unsafe fn optional_filter(filter: *const c_char) -> Result<Option<Filter>, Failure> {
    // SAFETY: as the caller promises.
    Ok(unsafe { optional_text(filter) }?.map(str::parse::<Filter>).transpose()?)
}

/// Attaches to the durable subscription `name` as its only consumer, replacing any other. With a filter, the call
/// creates the subscription if needed; with NULL, it must exist. The broker stores matching events until you
/// acknowledge them, also while no consumer is attached. The filter may widen the stored one, and any other change
/// needs enroute_durable_update().
///
/// # Safety
/// `client` is a client that has not been closed. `name` is a string, `filter` is a string or NULL, and `consumer` is
/// writable.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn enroute_durable(
    client: *const enroute_client,
    name: *const c_char,
    filter: *const c_char,
    consumer: *mut *mut enroute_consumer,
) -> enroute_code {
    ffi_call(|runtime| {
        // SAFETY: as the caller promises.
        let (client, name, filter) = unsafe { (&handle(client)?.client, text(name)?, optional_filter(filter)?) };
        required(consumer)?;
        let builder = runtime.block_on_connect(client.durable_handle(name))?.consumer(filter);
        let attached = runtime.block_on_connect(enroute_consumer::start(builder, 0, None))?;
        // SAFETY: as the caller promises.
        unsafe { into_handle(consumer, attached) }
    })
}

/// Like enroute_durable(). If the call creates the subscription, that starts with the durable events of the last
/// `since_ms` milliseconds. One that exists keeps its position.
///
/// # Safety
/// As for enroute_durable(), but `filter` is a string.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn enroute_durable_since(
    client: *const enroute_client,
    name: *const c_char,
    filter: *const c_char,
    since_ms: u64,
    consumer: *mut *mut enroute_consumer,
) -> enroute_code {
    ffi_call(|runtime| {
        // SAFETY: as the caller promises.
        let (client, name, filter) = unsafe { (&handle(client)?.client, text(name)?, text(filter)?) };
        required(consumer)?;
        let builder = client.consumer(filter.parse()?).durable(name).since(Duration::from_millis(since_ms));
        let attached = runtime.block_on_connect(enroute_consumer::start(builder, 0, None))?;
        // SAFETY: as the caller promises.
        unsafe { into_handle(consumer, attached) }
    })
}

/// Like enroute_durable(), but as one of several consumers, each of which receives different events. The consumer has
/// up to `max_in_flight` unacknowledged events, or 16 if that is 0. If it settles none for `ack_wait_ms`, the broker
/// redelivers them to other consumers; 0 means no limit. Events with the same value of the attribute `key` are
/// delivered one at a time, in order; NULL keeps the subscription's current key.
///
/// # Safety
/// As for enroute_durable(). `key` is a string or NULL.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn enroute_durable_shared(
    client: *const enroute_client,
    name: *const c_char,
    filter: *const c_char,
    max_in_flight: u16,
    ack_wait_ms: u32,
    key: *const c_char,
    consumer: *mut *mut enroute_consumer,
) -> enroute_code {
    ffi_call(|runtime| {
        // SAFETY: as the caller promises.
        let client = &unsafe { handle(client) }?.client;
        // SAFETY: as the caller promises.
        let name = unsafe { text(name) }?;
        // SAFETY: as the caller promises.
        let filter = unsafe { optional_filter(filter) }?;
        // SAFETY: as the caller promises.
        let key = unsafe { optional_text(key) }?;
        required(consumer)?;
        let mut builder = runtime.block_on_connect(client.durable_handle(name))?.consumer(filter).shared();
        if ack_wait_ms > 0 {
            builder = builder.ack_wait(Duration::from_millis(ack_wait_ms.into()));
        }
        let attached = runtime.block_on_connect(enroute_consumer::start(builder, max_in_flight, key))?;
        // SAFETY: as the caller promises.
        unsafe { into_handle(consumer, attached) }
    })
}

/// Changes the filter of a durable subscription. Without `force`, the broker refuses a filter that could discard
/// waiting events or take events from attached consumers.
///
/// # Safety
/// `client` is a client that has not been closed. `name` and `filter` are strings.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn enroute_durable_update(
    client: *const enroute_client,
    name: *const c_char,
    filter: *const c_char,
    force: bool,
) -> enroute_code {
    ffi_call(|runtime| {
        // SAFETY: as the caller promises.
        let (client, name, filter) = unsafe { (&handle(client)?.client, text(name)?, text(filter)?) };
        let filter: Filter = filter.parse()?;
        let subscription = runtime.block_on_connect(client.durable_handle(name))?.force(force);
        runtime.block_on_connect(subscription.update(Some(filter), DurableOptions::default()))?;
        Ok(())
    })
}

/// Deletes a durable subscription and its backlog, and ends the consumers of other clients. A consumer of this client
/// receives nothing more, so close it.
///
/// # Safety
/// `client` is a client that has not been closed. `name` is a string.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn enroute_durable_delete(client: *const enroute_client, name: *const c_char) -> enroute_code {
    ffi_call(|runtime| {
        // SAFETY: as the caller promises.
        let (client, name) = unsafe { (&handle(client)?.client, text(name)?) };
        Ok(runtime.block_on_connect(client.delete_durable(name))?)
    })
}

/// Joins the queue group `name`. Each event goes to one member, at most once. The member has up to `max_in_flight`
/// unacknowledged events, or 16 if that is 0. Events with the same value of the attribute `key` go to the same member.
///
/// # Safety
/// `client` is a client that has not been closed. `name` and `filter` are strings, `key` is a string or NULL, and
/// `consumer` is writable.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn enroute_group(
    client: *const enroute_client,
    name: *const c_char,
    filter: *const c_char,
    max_in_flight: u16,
    key: *const c_char,
    consumer: *mut *mut enroute_consumer,
) -> enroute_code {
    ffi_call(|runtime| {
        // SAFETY: as the caller promises.
        let (client, name, filter, key) = unsafe { (handle(client)?, text(name)?, text(filter)?, optional_text(key)?) };
        required(consumer)?;
        let builder = client.client.consumer(filter.parse()?).group(name);
        let member = runtime.block_on(enroute_consumer::start(builder, max_in_flight, key))?;
        // SAFETY: as the caller promises.
        unsafe { into_handle(consumer, member) }
    })
}

/// Waits for the consumer's next event, which you free with enroute_event_free(). The consumer survives reconnects. It
/// returns ENROUTE_REFUSED once another consumer has replaced it or another client has deleted the subscription.
///
/// # Safety
/// `consumer` is a consumer that has not been closed. `event` is writable.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn enroute_consumer_next(
    consumer: *const enroute_consumer,
    timeout_ms: i64,
    event: *mut *mut enroute_event,
) -> enroute_code {
    ffi_call(|runtime| {
        // SAFETY: as the caller promises.
        let consumer = unsafe { handle(consumer) }?;
        required(event)?;
        let next = runtime
            .wait(timeout_ms, consumer.prefetcher.next_or(enroute_consumer::next(consumer.source.clone())))??;
        // SAFETY: as the caller promises.
        unsafe { into_handle(event, next) }
    })
}

/// As enroute_descriptor(), for enroute_consumer_next(). enroute_consumer_close() closes the descriptor.
///
/// # Safety
/// `consumer` is a consumer that has not been closed, and that no thread waits on yet. `descriptor` is writable.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn enroute_consumer_descriptor(
    consumer: *const enroute_consumer,
    descriptor: *mut c_int,
) -> enroute_code {
    ffi_call(|runtime| {
        // SAFETY: as the caller promises.
        let consumer = unsafe { handle(consumer) }?;
        required(descriptor)?;
        let source = consumer.source.clone();
        let number = consumer.prefetcher.descriptor(runtime, move || enroute_consumer::next(source.clone()))?;
        // SAFETY: as the caller promises.
        unsafe { write(descriptor, number) };
        Ok(())
    })
}

/// Frees a consumer. A durable subscription remains, and its unacknowledged events are redelivered. A shared consumer
/// stays attached until its unacknowledged events are freed too.
///
/// # Safety
/// `consumer` is NULL, or a consumer that has not been closed and that no other call uses.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn enroute_consumer_close(consumer: *mut enroute_consumer) {
    let _ = ffi_call(|runtime| {
        // SAFETY: as the caller promises.
        if let Some(consumer) = unsafe { take_handle(consumer) } {
            runtime.block_on(async move { consumer.prefetcher.stop().await });
        }
        Ok(())
    });
}

/// Acknowledges an event of a consumer, and waits until the broker has stored that. For the only consumer of a durable
/// subscription, this acknowledges all earlier events too. With a timeout of 0, the call returns ENROUTE_OK without
/// waiting, and the event is redelivered if the connection fails at that moment. A queue group never waits.
///
/// # Safety
/// `event` is an event that has not been freed.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn enroute_ack(event: *const enroute_event, timeout_ms: i64) -> enroute_code {
    ffi_call(|runtime| {
        // SAFETY: as the caller promises.
        let unsettled = lock(&unsafe { handle(event) }?.unsettled).take();
        let unsettled = unsettled.ok_or_else(|| {
            Failure::invalid("the event is already settled, or is not from a durable subscription or a queue group")
        })?;
        runtime.wait(timeout_ms, async {
            let confirmation = unsettled.ack().map_err(|error| ended(Some(error)))?;
            if let Some(confirmation) = confirmation.filter(|_| timeout_ms != 0) {
                confirmation.await?;
            }
            Ok(())
        })?
    })
}

/// Rejects an event of a shared durable subscription. The broker redelivers it after a backoff. After 16 attempts by
/// default, it becomes a dead letter that carries the last reason.
///
/// # Safety
/// `event` is an event that has not been freed. `reason` is a string.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn enroute_nack(event: *const enroute_event, reason: *const c_char) -> enroute_code {
    // SAFETY: as the caller promises.
    unsafe { nack(event, reason, Ok(Retry::Backoff)) }
}

/// Like enroute_nack(), but the broker redelivers the event after `delay_ms` instead of its backoff. The delay is at
/// most 24 hours, and a restart of the broker ends it early. It uses up an attempt, and later events with the same
/// ordering key wait too. After a failure, the event is unsettled.
///
/// # Safety
/// As for enroute_nack().
#[unsafe(no_mangle)]
pub unsafe extern "C" fn enroute_nack_delay(
    event: *const enroute_event,
    reason: *const c_char,
    delay_ms: i64,
) -> enroute_code {
    let delay_ms = u64::try_from(delay_ms).map_err(|_| Failure::invalid("the delay of a nack must not be negative"));
    // SAFETY: as the caller promises.
    unsafe { nack(event, reason, delay_ms.map(Duration::from_millis).map(Retry::After)) }
}

/// Like enroute_nack(), but the event becomes a dead letter, as if this were its last attempt. After a failure, the
/// event is unsettled.
///
/// # Safety
/// As for enroute_nack().
#[unsafe(no_mangle)]
pub unsafe extern "C" fn enroute_nack_dead_letter(event: *const enroute_event, reason: *const c_char) -> enroute_code {
    // SAFETY: as the caller promises.
    unsafe { nack(event, reason, Ok(Retry::Never)) }
}

/// # Safety
/// As for [`enroute_nack`].
unsafe fn nack(event: *const enroute_event, reason: *const c_char, retry: Result<Retry, Failure>) -> enroute_code {
    ffi_call(|runtime| {
        // SAFETY: as the caller promises.
        let (event, reason) = unsafe { (handle(event)?, text(reason)?) };
        let retry = retry?;
        let mut slot = lock(&event.unsettled);
        let Some(unsettled) = slot.take_if(|unsettled| unsettled.can_nack()) else {
            let failure = Failure::invalid("the event is already settled, or is not from a shared subscription");
            return Err(failure.hint("only events from enroute_durable_shared() can be rejected"));
        };
        if let Err(refusal) = retry.check() {
            *slot = Some(unsettled);
            return Err(ClientError::from(refusal).into());
        }
        runtime.block_on(async { unsettled.nack_with(reason, retry) });
        Ok(())
    })
}
