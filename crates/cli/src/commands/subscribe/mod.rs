//! `enroute sub`: prints matching events, or runs a program for each.

mod acks;
mod losses;
mod options;
mod pipe;
mod program;
mod replies;
mod resume;
mod source;

pub(crate) use options::Options;

use crate::commands::durable::open;
use crate::connection::{close_session, connect_before, report_notices_until_refused, subscribe_all};
use crate::failure::Failure;
use crate::output::{EventLine, Printer, reader_gone, tell};
use crate::runtime::{Interrupts, current_thread};
use acks::{Acks, round_trip};
use enroute_client::consumer::Consumer;
use enroute_client::{Client, Delivery, DurableHandle, ResumeToken};
use enroute_filter::{Filter, Limits};
use losses::Losses;
use pipe::Pipe;
use program::Handler;
use replies::Replies;
use resume::ResumeFile;
use source::{Source, backlog_drained};
use std::cell::Cell;
use std::future::pending;
use std::pin::pin;
use std::time::Duration;
use tokio::task::coop::consume_budget;
use tokio::time::{Instant, sleep, sleep_until};

/// The fewest events that `--count` lets the broker send ahead.
const MIN_PREFETCH: u16 = 16;
/// The time that the reader of a pipe has for the last lines, after a signal or a timeout.
const READER_GRACE: Duration = Duration::from_secs(2);

/// One run of the command.
struct Subscriber<'a> {
    options: &'a Options,
    client: Client,
    /// `None` until the broker has confirmed the subscription.
    source: Option<Source>,
    printer: Printer,
    /// Present if the output is a pipe whose unread lines can be delivered again.
    pipe: Option<Pipe>,
    acks: Acks,
    resume_file: Option<ResumeFile>,
    replies: Option<Replies>,
    handler: Option<Handler>,
    /// The number of events left until `--count` is reached.
    remaining: Option<u64>,
}

pub(crate) fn run(options: Options) -> Result<(), Failure> {
    options.check()?;
    let mut filters = within_topics(options.parameters.parse_all(&options.filters)?, &options.topics)?;
    let is_plain = options.durable.is_none() && options.group.is_none() && !options.is_replay();
    let combined = if is_plain { None } else { any_of(&std::mem::take(&mut filters))? };
    current_thread(subscribe(&options, filters, combined))
}

/// `plain` are the filters of plain subscriptions, and `combined` is the filter of any other kind.
async fn subscribe(options: &Options, plain: Vec<Filter>, combined: Option<Filter>) -> Result<(), Failure> {
    let mut interrupts = Interrupts::new()?;
    let until = options.timeout.map(|time| Instant::now() + time);
    let resume_file = options.resume_file.clone().map(ResumeFile::new);
    let start = start_of_replay(options, resume_file.as_ref())?;
    let (client, handle) = interrupts.interruptible(connect_before(until, connect(options))).await?;
    let acks = Acks::default();
    let mut losses = Losses::new(client.clone(), options);
    let mut subscriber = Subscriber {
        options,
        client: client.clone(),
        source: None,
        printer: Printer::start()?,
        pipe: Pipe::of_output().filter(|_| options.durable.is_some() || resume_file.is_some()),
        acks: acks.clone(),
        resume_file,
        replies: options.reply.as_deref().map(|program| Replies::new(program, options.document)),
        handler: options.exec.as_deref().map(|program| Handler::new(program, options, acks.clone())),
        remaining: options.count,
    };
    let (expected, confirmed) = (plain.len(), Cell::new(0));
    let ended = tokio::select! {
        biased;
        // Events are printed while further filters are still being subscribed.
        Err(refusal) = subscribe_all(&client, plain, &confirmed) => Some(Err(refusal)),
        () = interrupts.next() => Some(Err(Failure::Interrupted)),
        () = reader_gone() => Some(Err(Failure::BrokenPipe)),
        () = passed(until) => None,
        failure = losses.watch() => Some(Err(failure)),
        result = subscriber.work(handle.as_ref(), start, combined) => Some(result),
        failure = acks.watch(options.exit_when_caught_up, async || round_trip(&client).await) => Some(Err(failure)),
        // This also runs while the reader pauses. Events that arrived before the session ended are still printed.
        true = report_notices_until_refused(&client) => Some(Err(Failure::new("the broker has ended the subscription"))),
    };
    if ended.is_none() && confirmed.get() < expected {
        tell(format_args!("timed out with {} of {expected} subscriptions confirmed", confirmed.get()));
    }
    let has_reached_goal = matches!(ended, Some(Ok(())));
    let result = ended.unwrap_or_else(|| subscriber.timed_out());
    // Lines that were in a pipe when its reader left have not been read, so they are not acknowledged.
    let settled = match result {
        Err(Failure::BrokenPipe) => Ok(()),
        _ => {
            interrupts.interruptible(subscriber.end(if has_reached_goal { until } else { Some(Instant::now()) })).await
        }
    };
    let complete = losses.finish(options.exit_when_caught_up);
    if matches!(settled, Err(Failure::Interrupted)) {
        return settled;
    }
    // This hands the unprinted events of a group or a shared subscription to other consumers.
    subscriber.source = None;
    close_session(&client).await;
    interrupts.interruptible(subscriber.printer.finish()).await?;
    match result {
        // A signal is the normal way to stop a subscriber that has no goal.
        Err(Failure::Interrupted) if options.count.is_none() && !options.exit_when_caught_up => settled.and(complete),
        Ok(()) => settled.and(complete).and_then(|()| subscriber.verdict()),
        failure => failure,
    }
}

/// Connects to the broker, or to the home of the durable subscription.
async fn connect(options: &Options) -> Result<(Client, Option<DurableHandle>), Failure> {
    let client = options.broker.connect_persistent().await?;
    let Some(name) = &options.durable else { return Ok((client, None)) };
    let mut handle = open(&client, name, options.here).await?.force(options.force_filter);
    if let Some(count) = options.count {
        // The last acknowledgement is confirmed only after all the events that the broker has sent ahead.
        handle = handle.prefetch(u16::try_from(count).unwrap_or(u16::MAX).max(MIN_PREFETCH));
    }
    if handle.client().broker() != client.broker() {
        tell(format_args!("connected to broker {}, the home of '{name}'", handle.client().broker()));
    }
    Ok((handle.client().clone(), Some(handle)))
}

/// The position at which a replay starts. Saving it at once proves that the file is writable, and lets a run that is
/// killed before its first event resume from the same position.
fn start_of_replay(options: &Options, file: Option<&ResumeFile>) -> Result<Option<ResumeToken>, Failure> {
    let since = options.since.as_ref().map(|since| since.token());
    let Some(file) = file else { return Ok(since) };
    let saved = file.load()?;
    if saved.is_some() && since.is_some() {
        tell("resuming from the token in --resume-file; --since applies only if that file does not exist");
    }
    let start = saved.or(since).unwrap_or_else(|| ResumeToken::ago(Duration::ZERO));
    file.save(&start)?;
    Ok(Some(start))
}

impl Subscriber<'_> {
    /// Subscribes, and consumes events until `--count` or `--exit-when-caught-up` is satisfied.
    async fn work(
        &mut self,
        handle: Option<&DurableHandle>,
        start: Option<ResumeToken>,
        filter: Option<Filter>,
    ) -> Result<(), Failure> {
        let (client, options) = (&self.client, self.options);
        self.source = Some(match (handle, &options.group, start, filter) {
            (Some(handle), .., filter) => Source::attach(handle, filter, options).await?,
            (_, Some(group), _, Some(filter)) => Source::join(client, group, filter, options).await?,
            (.., Some(start), Some(filter)) => Source::replay(client, filter, &start, options).await?,
            _ => Source::new(Consumer::of_session(client.clone())),
        });
        match handle.filter(|_| options.exit_when_caught_up) {
            Some(handle) => tokio::select! {
                biased;
                result = backlog_drained(handle) => result,
                result = self.consume() => result,
            },
            None => self.consume().await,
        }
    }

    async fn consume(&mut self) -> Result<(), Failure> {
        if let (Some(handler), Some(source)) = (&mut self.handler, &mut self.source) {
            return handler.start_all(&mut source.consumer, &mut self.remaining).await;
        }
        while self.remaining != Some(0) {
            let save_due = self.resume_file.as_ref().and_then(|file| file.due);
            if save_due.is_some_and(|due| due <= Instant::now()) {
                self.save_position().await?;
                continue;
            }
            let delivery = match self.source.as_mut().and_then(Source::try_next) {
                Some(delivery) => delivery,
                None => {
                    self.acknowledge().await?;
                    self.printer.flush().await?;
                    let Some(source) = &mut self.source else { break };
                    let pipe = self.pipe.as_ref().filter(|_| source.has_unacknowledged());
                    let check_due = pipe.and_then(Pipe::next_check).map(|delay| Instant::now() + delay);
                    let next = tokio::select! {
                        next = source.next() => next?,
                        () = passed(save_due.or(check_due)) => continue,
                    };
                    let Some(delivery) = next else { break };
                    delivery
                }
            };
            self.print(&delivery).await?;
            // Signals and timeouts must get their turn, however fast events arrive.
            consume_budget().await;
            if let Some(replies) = self.replies.as_mut().filter(|_| delivery.is_request()) {
                replies.begin(&self.client, delivery).await;
            }
        }
        Ok(())
    }

    /// Waits for running programs, and makes sure that finished work is not delivered again. The reader of a
    /// pipe is awaited until shortly after `deadline`.
    async fn end(&mut self, deadline: Option<Instant>) -> Result<(), Failure> {
        let handled = match &mut self.handler {
            Some(handler) => handler.finish().await,
            None => Ok(()),
        };
        if let Some(replies) = &mut self.replies {
            replies.finish().await;
        }
        let read = self.wait_for_reader(deadline).await;
        self.acknowledge().await?;
        self.save_position().await?;
        handled.and(self.acks.settle(async || round_trip(&self.client).await).await).and(read)
    }

    /// Waits until the reader of a pipe has processed the last line.
    async fn wait_for_reader(&mut self, deadline: Option<Instant>) -> Result<(), Failure> {
        if self.pipe.is_none() {
            return Ok(());
        }
        self.printer.finish().await?;
        let mut give_up = pin!(async {
            passed(deadline).await;
            sleep(READER_GRACE).await; // sleep: limits the wait for a reader that has stopped
        });
        let mut gone = pin!(reader_gone());
        while self.unprocessed_lines().await? > 0 {
            self.acknowledge().await?;
            if self.resume_file.as_ref().and_then(|file| file.due).is_some_and(|due| due <= Instant::now()) {
                self.save_position().await?;
            }
            let delay = self.pipe.as_ref().and_then(Pipe::next_check).unwrap_or_default();
            tokio::select! {
                () = &mut gone => return Err(Failure::BrokenPipe),
                () = &mut give_up => {
                    tell("warning: the last lines are still in the pipe, so their events will be delivered again");
                    break;
                }
                () = passed(Some(Instant::now() + delay)) => {}
            }
        }
        Ok(())
    }

    /// Waits until all lines are written, and returns how many of the last ones their reader has not processed.
    async fn unprocessed_lines(&mut self) -> Result<usize, Failure> {
        self.printer.finish().await?;
        Ok(self.pipe.as_mut().map_or(0, Pipe::check))
    }

    /// Acknowledges the events whose lines are processed.
    async fn acknowledge(&mut self) -> Result<(), Failure> {
        if !self.source.as_ref().is_some_and(Source::has_unacknowledged) {
            return Ok(());
        }
        let unprocessed = self.unprocessed_lines().await?;
        self.source.as_mut().map_or(Ok(()), |source| source.acknowledge(unprocessed, &self.acks))
    }

    /// Saves the newest resume token whose lines are processed.
    async fn save_position(&mut self) -> Result<(), Failure> {
        if self.resume_file.is_none() {
            return Ok(());
        }
        let unprocessed = self.unprocessed_lines().await?;
        let Some(file) = &mut self.resume_file else { return Ok(()) };
        file.due = None;
        self.source.as_ref().and_then(Source::resume_token).map_or(Ok(()), |token| file.advance(token, unprocessed))
    }

    async fn print(&mut self, delivery: &Delivery) -> Result<(), Failure> {
        self.remaining = self.remaining.map(|remaining| remaining - 1);
        if let Some(file) = &mut self.resume_file {
            file.add_line();
            if let Some(token) = self.source.as_ref().and_then(Source::resume_token).filter(|_| self.pipe.is_some()) {
                file.sample(token);
            }
        }
        let redeliveries = self.source.as_ref().map_or(0, Source::redeliveries);
        let published = self.source.as_ref().and_then(|source| source.published);
        let line = EventLine::new(delivery, self.options.durable.is_some(), redeliveries, published);
        let write = |out: &mut Vec<u8>| {
            let start = out.len();
            self.options.format().write(&line, out);
            if let Some(pipe) = &mut self.pipe {
                pipe.add_line(out.len() - start + "\n".len());
            }
        };
        self.printer.line(write).await
    }

    /// Fails if the programs of `--exec` or `--reply` have left work undone.
    fn verdict(&self) -> Result<(), Failure> {
        self.handler.as_ref().map_or(Ok(()), Handler::verdict)?;
        self.replies.as_ref().map_or(Ok(()), Replies::verdict)
    }

    /// The result when `--timeout` expires.
    fn timed_out(&self) -> Result<(), Failure> {
        if self.source.is_none() && self.options.durable.is_some() {
            return Err(Failure::new("timed out before the broker confirmed the durable subscription"));
        }
        if let (Some(count), Some(remaining @ 1..)) = (self.options.count, self.remaining) {
            return Err(Failure::new(format!("timed out after {} of {count} events", count - remaining)));
        }
        let awaits_newest = self.source.as_ref().map_or(self.options.newest_by.is_some(), Source::is_reading_newest);
        if self.options.exit_when_caught_up || awaits_newest {
            return Err(Failure::new("timed out before catching up"));
        }
        Ok(())
    }
}

/// Parses a topic filter, and warns if it is valid but probably does not mean what the user intends.
fn parse_topic(pattern: &str) -> Result<Filter, Failure> {
    let filter = enroute_client::topic::filter(pattern).map_err(|error| Failure::usage(error.to_string()))?;
    if pattern.starts_with("$share/") {
        tell("warning: --topic matches $share literally; to share messages between subscribers, use --group NAME");
    } else if pattern.split(['/', '.']).any(|level| matches!(level, "*" | "**" | ">")) {
        tell(
            "warning: --topic matches * and > literally; its wildcards are + and #, as in 'home/+/celsius' or 'home/#'",
        );
    }
    Ok(filter)
}

/// Restricts each filter to any of the topics, if there are some. Without a filter, the topics are the only one.
pub(crate) fn within_topics(filters: Vec<Filter>, patterns: &[String]) -> Result<Vec<Filter>, Failure> {
    let topics = patterns.iter().map(|pattern| parse_topic(pattern)).collect::<Result<Vec<_>, _>>()?;
    let Some(topics) = any_of(&topics)? else { return Ok(filters) };
    if filters.is_empty() {
        return Ok(vec![topics]);
    }
    let restricted: Result<Vec<_>, _> = filters.iter().map(|filter| topics.and(filter, &Limits::default())).collect();
    restricted.map_err(|error| Failure::usage(format!("the filter is too large to combine with the topics: {error}")))
}

/// One filter that matches whatever any of the given ones matches, or `None` if there are none.
pub(crate) fn any_of(filters: &[Filter]) -> Result<Option<Filter>, Failure> {
    if filters.is_empty() {
        return Ok(None);
    }
    let conjunctions = filters.iter().flat_map(|filter| filter.conjunctions().iter().cloned());
    let filter = Filter::any_of(conjunctions, &Limits::default());
    filter.map(Some).map_err(|error| Failure::usage(format!("the filters are too large to combine: {error}")))
}

async fn passed(time: Option<Instant>) {
    match time {
        Some(time) => sleep_until(time).await,
        None => pending().await,
    }
}
