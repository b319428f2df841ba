//! The node as the workers of [`kv_backup`] see it.

use std::sync::Arc;
use std::time::{Duration, Instant};

use async_trait::async_trait;
use futures::future::BoxFuture;
use kv_backup::{Bucket, Conditions, Host, Pacers, Result, Settings};
use kv_core::api::{self, Operation, RequestClass, Response};
use kv_core::ids::NodeId;
use kv_core::meta::View;
use kv_core::meta::backup::{Job, JobKind, Task};
use kv_core::meta::wire::{Change, Outcome};
use kv_core::time::Now;

use super::{Service, export, import};

const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
/// No other cluster reads the backups of `kv-node dev`, so deleted ones are removed sooner.
const BUILT_IN_GRACE_MS: u64 = 60_000;
/// The buckets of `kv-node dev` are local directories, whose errors do not pass by themselves.
const BUILT_IN_TRANSFER_RETRY_MS: u64 = 3_000;

#[async_trait]
impl Host for Service {
    fn node(&self) -> NodeId {
        self.mailboxes.node
    }

    fn now(&self) -> Now {
        self.mailboxes.now()
    }

    fn random(&self) -> u64 {
        crate::runtime::random_u64()
    }

    fn view(&self) -> Arc<View> {
        let view = self.mailboxes.view();
        // A copy must not continue the original's work in the bucket.
        if self.mailboxes.describes_original(&view) {
            Arc::default()
        } else {
            view
        }
    }

    fn settings(&self) -> Settings {
        let keys = self.locations.keys.status();
        let mut settings = Settings {
            tasks_max: self.tasks_max,
            key_rotated_ms: keys.rotated_ms,
            key_removed_ms: keys.removed_ms,
            ..Settings::default()
        };
        if let Some(config) = self.locations.config() {
            settings.interval_ms = config.interval_ms;
            if config.verify_interval_ms > 0 {
                settings.verify_interval_ms = config.verify_interval_ms;
            }
        }
        if self.locations.is_built_in() {
            settings.is_location_shared = false;
            settings.grace_ms = BUILT_IN_GRACE_MS;
            settings.transfer_retry_ms = BUILT_IN_TRANSFER_RETRY_MS;
        }
        settings
    }

    fn conditions(&self) -> Conditions {
        self.conditions.lock().clone()
    }

    fn pacers(&self) -> &Pacers {
        &self.pacers
    }

    fn location(&self) -> Option<String> {
        self.locations.own()
    }

    fn bucket(&self, location: &str) -> Result<Arc<dyn Bucket>> {
        self.locations.objects(location)
    }

    fn scratch(&self) -> Arc<dyn Bucket> {
        self.scratch.clone()
    }

    fn spawn(&self, work: BoxFuture<'static, ()>) {
        self.runtime.spawn(work);
    }

    async fn sleep(&self, us: u64) {
        match us {
            0 => tokio::task::yield_now().await,
            _ => tokio::time::sleep(Duration::from_micros(us)).await,
        }
    }

    async fn wait_for_change(&self, revision: u64) {
        // The metadata leader can change without a new revision.
        let deadline = Instant::now() + Duration::from_secs(2);
        self.mailboxes.wait_for(revision + 1, deadline).await;
    }

    async fn request(
        &self,
        class: RequestClass,
        operation: Operation,
    ) -> std::result::Result<Response, api::Error> {
        let deadline = Instant::now() + REQUEST_TIMEOUT;
        self.router.background(class, operation, deadline).await
    }

    async fn change(&self, change: Change) -> std::result::Result<Outcome, api::Error> {
        let deadline = Instant::now() + REQUEST_TIMEOUT;
        self.router.outcome_of(change, deadline).await
    }

    async fn plan_import(&self, job: &Job) -> Result<Vec<Task>> {
        import::plan(self, job).await
    }

    async fn run_transfer(&self, job: &Job, task: Task) -> Result<()> {
        match job.kind() {
            JobKind::Import => import::run(self, job, task).await,
            _ => export::run(self, job, task).await,
        }
    }

    async fn finish_transfer(&self, job: &Job, tasks: &[Task]) -> Result<()> {
        match job.kind() {
            JobKind::Import => import::finish(tasks),
            _ => export::finish(self, job, tasks).await,
        }
    }
}
