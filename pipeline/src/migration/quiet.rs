//! Checks that the source of a copy gets no writes: [`wait`] while the workers read its stream,
//! and [`Watch`] while they are paused. Neither compares the clocks of different machines.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use futures::future::try_join_all;

use super::{POLL, check_state, discover, not_now, view_of};
use crate::balance::View;
use crate::clock::now_ms;
use crate::context::Context;
use crate::lineage;
use crate::problems::Problem;
use crate::reader::Reader;
use crate::store::{Checkpoint, Control};

/// How long the checkpoints must show no write.
const QUIET_TIME: Duration = Duration::from_millis(2500);
/// A running worker stores a write in its checkpoint within this time.
const STORE_TIME: Duration = Duration::from_millis(1500);
const WAIT_MAX: Duration = Duration::from_secs(30);
const LAG_SECONDS_MAX: u64 = 2;
/// How often all shards must seem to have no further records, because an empty page proves little.
const CAUGHT_UP_ROUNDS: usize = 8;

/// The [`Checkpoint::writes`] of each shard that has any.
pub type Writes = BTreeMap<String, u64>;

pub fn writes(view: &View) -> Writes {
    let written = view.checkpoints.iter().filter(|one| one.writes > 0);
    written.map(|one| (one.id.clone(), one.writes)).collect()
}

/// What successive reads of the checkpoint table have shown.
struct Observer {
    last: View,
    /// When the read of `last` began.
    read_at: Instant,
    /// Since when no shard has had a write, a new owner or its end, and no shard was added.
    quiet_since: Instant,
    /// The time up to which each worker has reported that it has processed all its shards.
    processed: BTreeMap<String, Instant>,
}

impl Observer {
    fn new(last: View, read_at: Instant, now: Instant) -> Observer {
        Observer {
            last,
            read_at,
            quiet_since: now,
            processed: BTreeMap::new(),
        }
    }

    fn observe(&mut self, view: View, read_at: Instant, now: Instant) {
        let summary = |one: &Checkpoint| (one.id.clone(), one.writes, one.epoch, one.finished);
        let [old, new] = [&self.last, &view].map(|it| it.checkpoints.iter().map(summary));
        if old.ne(new) {
            self.quiet_since = now;
        }
        // The heartbeat of a frozen worker stays valid for a while, so only a new one counts.
        let is_new = |worker: &&_| !self.last.workers.contains(worker);
        for worker in view.workers.iter().filter(is_new) {
            let lag = Duration::from_millis(worker.lag_ms);
            let until = self.read_at.checked_sub(lag);
            self.processed
                .extend(until.map(|until| (worker.id.clone(), until)));
        }
        (self.last, self.read_at) = (view, read_at);
    }

    /// Returns whether a write at the beginning of the quiet time would be in the checkpoints.
    fn has_read_all_shards(&self) -> bool {
        let mut unfinished = self.last.checkpoints.iter().filter(|one| !one.finished);
        unfinished.all(|shard| {
            let until = shard.owner.as_ref().and_then(|id| self.processed.get(id));
            until.is_some_and(|until| *until >= self.quiet_since + STORE_TIME)
        })
    }
}

/// Reads the checkpoints, and also returns whether every shard has one. `ended` are the shards that
/// this process has read to their ends.
async fn read_all(
    context: &Context,
    control: &Control,
    ended: &BTreeSet<String>,
) -> Result<(View, bool), Problem> {
    let source = context.source(control.reversed);
    let stream = source.client.describe_stream(&control.streams[0]).await?;
    // Only in an enabled stream does each closed shard have a child.
    if stream.stream_status != "ENABLED" {
        return Err(not_now(format!(
            "the stream of {source} was disabled meanwhile; run cutover again"
        )));
    }
    let view = view_of(context, control).await?;
    let is_parent = |id: &String| {
        let mut all = view.checkpoints.iter();
        all.any(|one| one.parent.as_ref() == Some(id))
    };
    let is_complete =
        lineage::is_complete(&view.checkpoints, &stream.shards) && ended.iter().all(is_parent);
    if !is_complete {
        discover(context).await?;
    }
    Ok((view, is_complete))
}

/// Waits until the workers have read all shards and see no more writes. Returns the writes so far.
pub async fn wait(context: &Context, control: &Control) -> Result<Writes, Problem> {
    let (started, source) = (Instant::now(), context.source(control.reversed));
    let mut observer = Observer::new(view_of(context, control).await?, started, Instant::now());
    loop {
        let read_at = Instant::now();
        let (view, is_complete) = read_all(context, control, &BTreeSet::new()).await?;
        check_state(context, &view)?;
        let lag = view.status(now_ms()).lag_seconds;
        observer.observe(view, read_at, Instant::now());
        let obstacle = if read_at < observer.quiet_since + QUIET_TIME || lag > LAG_SECONDS_MAX {
            format!(
                "the workers are still reading changes of {source}, with a lag of {lag} seconds; \
                stop all writes to it"
            )
        } else if !observer.has_read_all_shards() {
            format!("not every shard of {source} has a worker that reports progress; check them")
        } else if !is_complete {
            format!("the stream of {source} does not list all its shards yet; wait a minute")
        } else {
            return Ok(writes(&observer.last));
        };
        if started.elapsed() > WAIT_MAX {
            return Err(not_now(format!(
                "{obstacle}, and run cutover again. The copy continues"
            )));
        }
        tokio::time::sleep(POLL).await;
    }
}

/// Reads the stream of a paused pipeline during a comparison.
pub struct Watch<'a> {
    context: &'a Context,
    control: &'a Control,
    readers: BTreeMap<String, Reader<'a>>,
    /// The shards that have been read to their ends.
    ended: BTreeSet<String>,
}

impl<'a> Watch<'a> {
    /// Returns a watch that gets every later change. The comparison must cover the earlier ones.
    pub async fn start(context: &'a Context, control: &'a Control) -> Result<Self, Problem> {
        let mut watch = Watch {
            context,
            control,
            readers: BTreeMap::new(),
            ended: BTreeSet::new(),
        };
        watch.add_shards().await?;
        for reader in watch.readers.values_mut() {
            reader.skip_empty_pages().await?;
        }
        Ok(watch)
    }

    /// Adds a reader for each new shard, and returns whether all shards are known.
    async fn add_shards(&mut self) -> Result<bool, Problem> {
        let (view, is_complete) = read_all(self.context, self.control, &self.ended).await?;
        for shard in view.checkpoints {
            if !shard.finished && !self.ended.contains(&shard.id) {
                let new = || Reader::new(self.context, self.control, &shard);
                self.readers.entry(shard.id.clone()).or_insert_with(new);
            }
        }
        Ok(is_complete)
    }

    /// Fails at the first change other than a deletion by TTL. Succeeds when it has caught up after
    /// `may_end` was set.
    pub async fn run(mut self, may_end: &AtomicBool) -> Result<(), Problem> {
        let source = self.context.source(self.control.reversed);
        let (mut is_complete, mut rounds) = (false, 0);
        while rounds < CAUGHT_UP_ROUNDS {
            let is_ending = may_end.load(Ordering::Relaxed);
            if is_ending || !is_complete {
                let before = self.readers.len();
                is_complete = self.add_shards().await?;
                if self.readers.len() > before {
                    rounds = 0;
                }
            }
            let reads = self.readers.iter_mut().map(|(id, reader)| async move {
                match reader.next().await {
                    Ok((page, _)) if !page.end.has_writes => Ok((id.clone(), page.end)),
                    Ok(_) => Err(not_now(format!(
                        "{source} was written during the comparison; stop all writes to it, and \
                        run cutover again. The copy continues"
                    ))),
                    Err(_) => Err(not_now(format!(
                        "the command has lost its position in the stream of {source}; run cutover \
                        again. The copy continues"
                    ))),
                }
            });
            let ends = try_join_all(reads).await?;
            for (id, _) in ends.iter().filter(|(_, end)| end.is_last) {
                self.readers.remove(id);
                self.ended.insert(id.clone());
                is_complete = false;
            }
            let is_caught_up = ends
                .iter()
                .all(|(_, end)| end.is_caught_up || end.seems_caught_up);
            rounds += usize::from(is_ending && is_complete && is_caught_up);
            if !is_complete {
                tokio::time::sleep(POLL).await;
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::store::Heartbeat;

    /// Returns a view of two shards with these numbers of writes, and the heartbeat of their owner.
    fn view(writes: [u64; 2], expires_ms: u64, lag_ms: u64) -> View {
        let shard = |(id, writes): (&str, u64)| Checkpoint {
            id: id.into(),
            owner: Some("worker".into()),
            writes,
            ..Checkpoint::default()
        };
        View {
            control: Control::default(),
            workers: vec![Heartbeat {
                id: "worker".into(),
                expires_ms,
                lag_ms,
                ..Heartbeat::default()
            }],
            checkpoints: ["a", "b"].into_iter().zip(writes).map(shard).collect(),
        }
    }

    /// Observes one view per second, and returns whether all shards were read without a write.
    fn is_quiet(view_at: impl Fn(u64) -> View) -> bool {
        let start = Instant::now();
        let mut observer = Observer::new(view_at(0), start, start);
        for second in 1..=5 {
            let now = start + Duration::from_secs(second);
            observer.observe(view_at(second), now, now);
        }
        observer.has_read_all_shards()
    }

    #[test]
    fn only_a_worker_that_makes_progress_shows_that_its_shards_are_quiet() {
        assert!(is_quiet(|second| view([9, 1], second, 200)));
        assert!(!is_quiet(|second| view([9, second], second, 200)));
        let frozen = |second: u64| view([9, 1], second.min(1), 200);
        let stuck = |second| view([9, 1], second, second * 1000);
        assert!(!is_quiet(frozen) && !is_quiet(stuck));
    }
}
