//! The tasks that the other owners have scheduled. They share one timer.

use crate::context::{Context, Timer};
use crate::{ClientId, Position, Time};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

/// The delay before another attempt to read or write the log.
pub(super) const DISK_RETRY_DELAY: Duration = Duration::from_secs(5);

/// Tasks that are due at the same time run in the order of this type.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Task {
    /// The open backfills review their sources.
    ReviewBackfills,
    /// A failed count of backlogs is repeated.
    Count,
    /// The next subscription names are announced.
    Announce,
    /// Events that were dropped for lack of room are reported.
    Dropped,
    /// The shared read of backlogs has taken too long.
    ReadOverdue,
    /// More entries of this shared read are distributed.
    Distribute(u64),
    /// The consumers that are behind get their next slice.
    NextSlice,
    /// The entries that were read for absent consumers are dropped.
    StopExpecting,
    /// More filters of deleted sets are freed.
    FreeSets,
    /// Sets whose backlogs were too large may accept events again.
    ReviewFullSets,
    /// The task of one subscription or session.
    Named(Arc<str>, NamedTask),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum NamedTask {
    /// An event's backoff ends.
    Retry(Position),
    /// A consumer's ack timeout may have passed.
    AckTimeout(ClientId),
    /// A failed read is repeated.
    Read,
    /// A failed read for the stored session of this name is repeated.
    SessionRead,
    /// Keys may move away from a consumer that holds them up.
    Handover,
    /// A backfill resumes after a restart.
    Backfill,
}

#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Scheduled {
    at: Time,
    task: Task,
}

/// See the [module documentation](self).
#[derive(Debug, Default)]
pub(super) struct Schedule {
    tasks: BTreeSet<Scheduled>,
    /// The number of tasks after the last sweep.
    swept_size: usize,
}

impl Schedule {
    pub(super) fn add(&mut self, at: Time, task: Task, cx: &mut Context) {
        self.tasks.insert(Scheduled { at, task });
        self.set_timer(cx);
    }

    pub(super) fn add_for(&mut self, at: Time, name: &Arc<str>, task: NamedTask, cx: &mut Context) {
        self.add(at, Task::Named(name.clone(), task), cx);
    }

    pub(super) fn cancel(&mut self, at: Time, task: Task, cx: &mut Context) {
        self.tasks.remove(&Scheduled { at, task });
        self.set_timer(cx);
    }

    /// Drops the distant retries that are no longer awaited, whenever the tasks have doubled. A seek or a deletion ends
    /// an event without its retry, which may be a day away.
    pub(super) fn sweep_retries(&mut self, now: Time, is_awaited: impl Fn(&str, Position, Time) -> bool) {
        if self.tasks.len() > 2 * self.swept_size {
            self.tasks.retain(|Scheduled { at, task }| match task {
                Task::Named(name, NamedTask::Retry(event)) if *at > now + DISK_RETRY_DELAY => {
                    is_awaited(name, *event, *at)
                }
                _ => true,
            });
            self.swept_size = self.tasks.len();
        }
    }

    /// Takes the next task that is due. If there is none, it sets the timer for the later ones.
    pub(super) fn take_due(&mut self, cx: &mut Context) -> Option<Task> {
        if self.tasks.first().is_some_and(|first| first.at <= cx.now) {
            return self.tasks.pop_first().map(|first| first.task);
        }
        self.set_timer(cx);
        None
    }

    /// Whether a task is scheduled for any time. It visits all tasks, and is meant for the checks of invariants.
    pub(super) fn has(&self, task: &Task) -> bool {
        self.tasks.iter().any(|it| it.task == *task)
    }

    fn set_timer(&self, cx: &mut Context) {
        cx.timers.set(Timer::Redelivery, self.tasks.first().map(|first| first.at));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixtures::{at, network};

    #[test]
    fn retries_that_are_not_awaited_do_not_pile_up() {
        let mut schedule = Schedule::default();
        let cx = &mut network().cx;
        let retry = |number| Task::Named("jobs".into(), NamedTask::Retry(at(number)));
        for number in 0..100 {
            schedule.add(cx.now + Duration::from_hours(24), retry(number), cx);
            schedule.sweep_retries(cx.now, |_, event, _| event == at(0));
        }
        assert!(schedule.has(&retry(0)) && schedule.tasks.len() <= 2);
    }

    #[test]
    fn due_tasks_run_by_time_and_those_with_a_name_last() {
        let (mut schedule, cx) = (Schedule::default(), &mut network().cx);
        let (start, named) = (cx.now, |name: &str| Task::Named(name.into(), NamedTask::Read));
        let tasks = [(2, named("b")), (2, named("a")), (2, Task::FreeSets), (1, named("c")), (3, Task::Count)];
        for (seconds, task) in tasks {
            schedule.add(start + Duration::from_secs(seconds), task, cx);
        }
        cx.now = start + Duration::from_secs(2);
        let due: Vec<_> = std::iter::from_fn(|| schedule.take_due(cx)).collect();
        assert_eq!(due, [named("c"), Task::FreeSets, named("a"), named("b")]);
        assert!(schedule.has(&Task::Count));
    }
}
