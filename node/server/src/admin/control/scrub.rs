//! Starts scrubs, and reports their progress and their findings.

use kv_backup::plan;
use kv_core::meta::MetaState;
use kv_core::meta::backup::JobState;
use kv_core::meta::scrub::ScrubCommand;
use kv_core::meta::wire::{Change, MetaRejection};
use kv_proto::admin::{GetScrubRequest, GetScrubResponse, StartScrubRequest, StartScrubResponse};

use super::{NodeControl, splits};
use crate::admin::{Control as _, ControlError};

impl NodeControl {
    pub(super) async fn begin_scrub(
        &self,
        request: StartScrubRequest,
    ) -> Result<StartScrubResponse, ControlError> {
        // The command names the latest pass, and the table may be new.
        let barrier = self.change(Change::Barrier(true)).await?;
        if barrier.rejection() == MetaRejection::None {
            let deadline = std::time::Instant::now() + super::CHANGE_TIMEOUT;
            self.mailboxes.wait_for(barrier.revision, deadline).await;
        }
        let (view, now_ms) = (self.joined()?, self.mailboxes.now().wall_ms);
        let table = match view.state.table_named(&request.account, &request.table) {
            Some(table) => table.id,
            None if request.table.is_empty() => 0,
            None => return Err(splits::no_table(&request.account, &request.table)),
        };
        let start = ScrubCommand::Start(table).on(&view.state, now_ms);
        let mut scrub = GetScrubRequest {
            pass: self.apply(start).await?,
            index_job: 0,
        };
        let uid = format!("scrub-{}", scrub.pass);
        if let Some(job) =
            plan::verify_indexes(&view.state, &uid, table).filter(|_| request.indexes)
        {
            let started = self.backup_service()?.start_job(job).await;
            let job = started.map_err(|error| ControlError::Rejected(error.to_string()))?;
            scrub.index_job = job.id;
        }
        Ok(StartScrubResponse { scrub: Some(scrub) })
    }

    pub(super) async fn describe_scrub(
        &self,
        request: GetScrubRequest,
    ) -> Result<GetScrubResponse, ControlError> {
        let status = self.scheduler_status().await;
        let view = self.joined()?;
        let (state, leader) = (&view.state, view.meta_leader);
        let scrub = state.cluster.scrub.clone().unwrap_or_default();
        let Some(status) = status.filter(|_| scrub.pass >= request.pass) else {
            return Err(ControlError::NotLeader { leader });
        };
        if scrub.pass > request.pass {
            let message = "a later scrub has replaced this one: run the command again";
            return Err(ControlError::Rejected(message.to_owned()));
        }
        let groups = state.groups.values();
        let mut response = GetScrubResponse {
            done: scrub.ended_ms > 0,
            percent_done: match scrub.ended_ms {
                0 => status.scrub.map_or(0, |progress| progress.percent),
                _ => 100,
            },
            partitions: groups.filter(|group| scrub.covers(state, group)).count() as u64,
            unverified: scrub.unverified,
            findings: findings(state),
            ..GetScrubResponse::default()
        };
        if let Some(job) = state.jobs.get(&request.index_job) {
            let percent = state.job_progress(job, 0).percent;
            response.percent_done = response.percent_done.midpoint(percent);
            response.done &= !job.is_running();
            response.indexes = job.tables.len() as u64;
            response.index_error = match job.state() {
                JobState::Cancelled | JobState::Deleted => "it was cancelled".to_owned(),
                _ => job.error.clone(),
            };
        }
        Ok(response)
    }
}

/// Returns the damaged nodes and the inconsistencies of the cluster, as sentences.
pub fn findings(state: &MetaState) -> Vec<String> {
    let nodes = state.damaged_nodes();
    let nodes = nodes.map(|(node, damage)| format!("{} is damaged: {}", node.name, damage.detail));
    let others = state.findings().map(|finding| finding.detail.clone());
    nodes.chain(others).collect()
}
