//! Proves that the cluster still owns its timeline, before it publishes or deletes anything there.
//!
//! ```text
//!   record claim n+1 ─► store it ─► list the claims ─┬─ no other from n+1 on ─► go on
//!   in the metadata                                  └─ another one ──────────► fork
//! ```
//! Invariant: at most one claim passes for each number. Two histories store their claims before
//! they list, and the highest claim is never deleted, so at least one finds the other. A history
//! records a claim only after it has passed the previous one. Every later owner of the timeline
//! therefore descends from the state in which a claim was recorded, and agrees with whatever was
//! decided before it.
//!
//! A restart, a new leader or a lost response is no fork. The cluster records each claim before it
//! stores it, and the command that forks is rejected if the cluster has made a later claim itself.
//! The bucket needs no conditional writes, but its listings must show every completed write.

use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;
use futures::lock::Mutex;
use kv_core::meta::backup::{BackupCommand, Claim, ForkTimeline, NextClaim, is_in_timeline};
use kv_core::mutants::{Mutant, active};

use crate::format::{self, Names};
use crate::task::Delay;
use crate::{Bucket, Error, Host, Result};

/// Earlier claims are deleted after this many new ones.
const CLAIMS_PER_CLEAN_UP: u64 = 16;
const FORKED: Error = Error::Changed("the cluster has started a new timeline");

/// Makes the claims of one process. Callers that wait at the same time share one claim.
pub(crate) struct Fence {
    /// When the process started, in ms since the Unix epoch.
    started_ms: u64,
    /// The number of attempts that have begun.
    attempts: AtomicU64,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    /// The latest claim that this process has passed.
    passed: Option<Claim>,
    last: Option<Attempt>,
}

struct Attempt {
    number: u64,
    location: String,
    /// The directory of the timeline that the cluster owns.
    result: Result<String>,
}

impl Fence {
    pub fn new(host: &dyn Host) -> Fence {
        Fence {
            started_ms: host.now().wall_ms,
            attempts: AtomicU64::new(0),
            state: Mutex::default(),
        }
    }

    /// Succeeds only if `directory` is in the cluster's timeline, and no other history can own that
    /// timeline unless it shares everything that this cluster has done before the call.
    pub async fn check(&self, host: &dyn Host, location: &str, directory: &str) -> Result<()> {
        if is_in_timeline(directory, &self.claim(host, location).await?) {
            Ok(())
        } else {
            Err(FORKED)
        }
    }

    /// Waits for a claim that is recorded after the call. Returns the timeline's directory.
    pub async fn claim(&self, host: &dyn Host, location: &str) -> Result<String> {
        let earlier = self.attempts.load(Ordering::SeqCst);
        let mut state = self.state.lock().await;
        if let Some(last) = &state.last
            && last.number > earlier
            && last.location == location
        {
            return last.result.clone();
        }
        let number = self.attempts.fetch_add(1, Ordering::SeqCst) + 1;
        let result = self.attempt(host, location, &mut state.passed).await;
        state.last = Some(Attempt {
            number,
            location: location.to_owned(),
            result: result.clone(),
        });
        result
    }

    async fn attempt(
        &self,
        host: &dyn Host,
        location: &str,
        passed: &mut Option<Claim>,
    ) -> Result<String> {
        let (timeline, directory) = {
            let state = &host.view().state;
            (state.timeline().clone(), state.timeline_directory())
        };
        let (bucket, latest) = (host.bucket(location)?, timeline.claim(location));
        let claims = Claims {
            bucket: &*bucket,
            prefix: format::claims_prefix(&directory),
        };
        if passed.as_ref() != Some(&latest) {
            // This comes first, because the bucket may be down for longer than the process runs.
            if timeline.resumed_ms == 0 {
                host.command(BackupCommand::Resume(self.started_ms)).await?;
            }
            // A copy that is behind must leave before it stores a claim that disturbs the original.
            if claims.has_rival(&latest).await? || !claims.pass(&latest).await? {
                return fork(host, timeline.id, latest).await;
            }
        }
        let claim = Claim {
            location: location.to_owned(),
            number: latest.number + 1,
            token: host.random(),
        };
        let next = NextClaim {
            timeline: timeline.id,
            latest,
            token: claim.token,
        };
        host.command(BackupCommand::NextClaim(next)).await?;
        if !claims.pass(&claim).await? {
            return fork(host, timeline.id, claim).await;
        }
        let number = passed.insert(claim).number;
        if number.is_multiple_of(CLAIMS_PER_CLEAN_UP) {
            // A listing of a directory is not atomic, so the previous claim stays too. A failure
            // must not stop backups, and the next clean-up deletes what is left.
            let first_kept = claims.first_name(number - 1);
            let _ = format::delete_until(claims.bucket, claims.prefix, &first_kept).await;
        }
        Ok(directory)
    }
}

/// Leaves a timeline in which another history has reached the claim `latest`.
async fn fork(host: &dyn Host, timeline: u32, latest: Claim) -> Result<String> {
    let fork = ForkTimeline {
        timeline,
        latest,
        new_id: (host.random() as u32).max(1),
    };
    host.command(BackupCommand::Fork(fork)).await?;
    Err(FORKED)
}

/// The claims of one timeline in a bucket.
struct Claims<'a> {
    bucket: &'a dyn Bucket,
    prefix: String,
}

impl Claims<'_> {
    /// Returns a name that precedes the claims with this number, and follows the earlier ones.
    fn first_name(&self, number: u64) -> String {
        format!("{}{number:016x}", self.prefix)
    }

    /// Whether the bucket has another claim whose number is not lower.
    async fn has_rival(&self, own: &Claim) -> Result<bool> {
        let first = self.first_name(own.number);
        let mut names = Names::new(self.bucket, self.prefix.clone(), first);
        while let Some(name) = names.next().await? {
            if format::numbers(&name).is_some_and(|found| found != [own.number, own.token]) {
                return Ok(!active(Mutant::IgnoresOtherHistory));
            }
        }
        Ok(false)
    }

    /// Stores a claim, and returns whether it has no rival.
    async fn pass(&self, own: &Claim) -> Result<bool> {
        if own.number == 0 {
            return Ok(true);
        }
        let name = format!("{}-{:016x}", self.first_name(own.number), own.token);
        self.bucket.put(&name, Bytes::new()).await?;
        Ok(!self.has_rival(own).await?)
    }
}

/// Makes a claim once per interval, also without backups. Every copy of the cluster's volumes is
/// then soon behind the original, and finds that out as soon as it starts.
pub(crate) async fn step(host: &dyn Host, fence: &Fence) -> Result<Delay> {
    let location = host.location().ok_or(Error::NoLocation)?;
    fence.claim(host, &location).await?;
    Ok(Delay::from_millis(host.settings().interval_ms))
}
