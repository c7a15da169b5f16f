//! The driver's reports about the log: recovery, commits and reads.

use super::{Streams, lower, outlets};
use crate::durable::Durables;
use crate::envelope::Stream;
use crate::journal::{Journal, OnCommit, ReadOwner};
use crate::overlay::interest::Network;
use crate::recipients::Recipients;
use crate::streams::archive::Archive;
use crate::streams::base::base;
use crate::streams::signals::send_verdict;
use crate::{Fetched, LogEntry, Position, ReadFilter, Recovered};
use enroute_filter::Filter;

impl Streams {
    /// Restores the state from the log's last checkpoint and the entries after it.
    pub(crate) fn on_recovered(
        &mut self,
        recovered: Recovered,
        rest: &mut dyn Iterator<Item = LogEntry>,
        net: &mut Network,
    ) {
        let Recovered { checkpoint, entries, stored, ran, away: downtime } = recovered;
        let Some(journal) = Journal::open(&checkpoint, stored) else {
            let reason = "the log's checkpoint is of a newer version".to_owned();
            return self.durables.on_storage_failed(reason, &mut self.journal, &mut net.cx);
        };
        // The entries can reuse its memory.
        drop(checkpoint);
        net.cx.earlier_uptime = ran;
        (self.journal, self.durables) = (journal, Durables::default());
        self.journal.limit_keys(net.cx.config.key_bytes);
        self.durables.recover(entries.into_iter().chain(rest), downtime, &mut self.journal, net);
        self.readers.restore_cursors(&self.journal);
        self.replays.archive = Archive::open(&self.journal, &net.cx);
        self.leaf_streams.restore(&self.journal);
        self.restore_delays(net);
        if self.durables.has_durable_subscriptions() {
            self.journal.note_old_subscriptions(&mut net.cx);
        }
        if self.journal.ledger().publishes {
            self.sources.resume_after(stored, &net.cx);
            self.sources.restore_upload(&self.journal, net);
            self.journal.announce_scope(net);
        }
        self.sources.report_lost_reliable_events(&self.journal, net);
        self.durables.recount_all(lower!(self), net);
        self.durables.schedule_backfills(&self.journal, &mut net.cx);
    }

    pub(crate) fn on_log_format(&mut self, format: u32, net: &mut Network) {
        self.journal.on_log_format(format, &mut net.cx);
        self.update_archive(net);
    }

    pub(crate) fn on_storage_failed(&mut self, reason: String, local: &mut Recipients, net: &mut Network) {
        self.durables.on_storage_failed(reason, &mut self.journal, &mut net.cx);
        self.update_archive(net);
        self.sources.answer_calls(&mut self.journal, net);
        self.declare_if_configured(net);
        self.publish_queued(local, net);
    }

    /// Handles the report that the log is stored up to a position. `is_full` asks for a checkpoint.
    pub(crate) fn on_stored(&mut self, upto: Position, is_full: bool, local: &mut Recipients, net: &mut Network) {
        self.journal.announce_lost_scope(net);
        self.journal.note_progress(&net.cx);
        self.commit_upto(upto, local, net);
        self.sources.answer_calls(&mut self.journal, net);
        net.cx.check_delays_soon();
        self.durables.sessions.wake_unstored_sessions();
        self.acknowledge_feed(Stream::Durable, net);
        self.durables.acknowledge_backfills(lower!(self), net);
        self.update_archive(net);
        self.replays.fill_archive(base!(self), net);
        self.replays.archive.wake_followers(&mut self.pacer, &mut self.journal, net);
        self.journal.record_sources(&mut net.cx);
        self.journal.record_roster(&mut net.cx);
        self.journal.expire_keys(&mut net.cx);
        if is_full {
            if net.cx.config.leaf {
                self.sources.on_leaf_checkpoint(&mut self.pacer, &mut self.journal, net);
            } else {
                self.sources.on_new_segment(&mut self.pacer, net);
                self.replays.pass_soon(&mut net.cx);
                self.journal.forget_retired_heads(&net.cx);
            }
            self.durables.update_remote_homes(&self.sources, &mut self.journal, net);
            // The positions of a leaf's plain subscriptions end with them.
            let is_needed = !net.cx.config.leaf || self.durables.has_durable_subscriptions();
            self.journal.write_checkpoint(self.readers.offsets().filter(|_| is_needed).collect(), &mut net.cx);
            // Retention must not overtake the bookmark of an idle reader.
            self.replays.refresh_bookmarks(self.journal.archive().entries.middle(), &base!(owned self), net);
        }
    }

    /// Runs the actions that waited for the log to be stored up to a position.
    fn commit_upto(&mut self, upto: Position, local: &mut Recipients, net: &mut Network) {
        while let Some((at, action)) = self.journal.commit_next(upto) {
            match action {
                OnCommit::Publish(client, request, event, names) => {
                    self.publish_stored(at, Some((client, request)), &event, &names, local, net);
                }
                OnCommit::DeadLetter(event, names) => self.publish_stored(at, None, &event, &names, local, net),
                OnCommit::Respond => self.sources.on_fence_stored(outlets!(self), net),
                OnCommit::Verdict(to, verdict) => {
                    send_verdict(to, net.cx.own_stream(Stream::Durable), *verdict, &mut self.pacer, net)
                }
                OnCommit::StoredAnswer(answer) => self.send_stored_answer(*answer, net),
                OnCommit::Rejoin(resume) => self.ask_to_rejoin(resume, net),
                OnCommit::Milestone(loss) => {
                    if loss.is_some() {
                        // The lost branch may have had the first events of the stream.
                        self.sources.resume_own_stream(&mut self.pacer, &self.journal, net);
                    }
                    if let Some(head) = self.sources.on_milestone(at, outlets!(self), net)
                        && loss.is_some()
                    {
                        self.replays.refetch_own_replays(head, base!(self), net);
                    }
                }
                OnCommit::Archived(_) => self.on_archived(net),
                OnCommit::Marker => self.publish_queued(local, net),
                other => self.durables.run_on_commit(at, other, lower!(self), net),
            }
        }
    }

    /// Handles the result of a read.
    pub(crate) fn on_fetched(&mut self, read: u64, fetched: Fetched, local: &mut Recipients, net: &mut Network) {
        net.cx.check_delays_soon();
        let Some((owner, found)) = self.journal.finish_read(read, fetched, &mut net.cx) else { return };
        match owner {
            ReadOwner::Response | ReadOwner::Upload => self.sources.on_read(read, &found, outlets!(self), net),
            ReadOwner::ArchiveScan => self.replays.on_read_for_scan(read, found, base!(self), net),
            ReadOwner::Follower(hub) => {
                self.replays.archive.on_read_for_follower(hub, read, found, &mut self.pacer, &self.journal, net)
            }
            ReadOwner::StandIn if self.replays.archive.stand_in.has_read(read) => {
                self.on_read_for_stand_in(found, local, net)
            }
            ReadOwner::StandIn => {}
            ReadOwner::Session => self.durables.on_session_read(read, found, &mut self.journal, &mut net.cx),
            ReadOwner::Consumers => self.durables.on_consumers_read(read, found, &mut self.journal, net),
            ReadOwner::BacklogScan | ReadOwner::Scan => self.durables.on_scan_read(read, found, lower!(self), net),
        }
    }

    /// The filter of a pending read, unless the read needs all events.
    pub(crate) fn read_filter(&self, read: u64) -> Option<ReadFilter> {
        let only = |(filter, is_optional)| ReadFilter { filters: vec![filter], sets: Vec::new(), is_optional };
        let needed = match self.journal.owner_of_read(read)? {
            ReadOwner::Response | ReadOwner::Upload => only(self.sources.filter_of_response(read)?),
            ReadOwner::ArchiveScan => only((self.replays.filter_of_scan(read)?, false)),
            ReadOwner::Consumers | ReadOwner::BacklogScan | ReadOwner::Scan => {
                self.durables.filters_of_read(read, &self.journal)?
            }
            // These select entries by their source or their position, which no filter can test.
            ReadOwner::Follower(_) | ReadOwner::StandIn | ReadOwner::Session => return None,
        };
        let always = Filter::always();
        (needed.is_optional || needed.filters.iter().all(|it| *it.requested != always)).then_some(needed)
    }

    pub(crate) fn has_sets(&self) -> bool {
        self.durables.has_sets()
    }

    pub(crate) fn stored_memory(&self, net: &Network) -> crate::StoredMemory {
        let mut memory = self.durables.stored_memory(&self.journal, self.sources.durable_cache_bytes(&net.cx));
        memory.readers += net.cx.reader_memory.used();
        memory
    }

    pub(crate) fn is_behind_with_matches(&self, net: &Network) -> bool {
        self.journal.is_behind_with_matches(&net.cx)
    }

    pub(crate) fn room_for_publishers(&self, net: &Network) -> usize {
        self.journal.room_for_publishers(&net.cx)
    }
}
