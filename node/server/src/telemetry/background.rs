//! Metrics of background work.

use std::sync::atomic::AtomicU64;

use kv_core::reactor::IndexBuild;
use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::{Registry, Unit};

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct IndexLabels {
    account: String,
    table: String,
    index: String,
}

/// The share of background work on this node, and the progress of index builds.
#[derive(Clone, Debug, Default)]
pub struct BackgroundMetrics {
    share: Gauge<f64, AtomicU64>,
    done: Family<IndexLabels, Gauge<f64, AtomicU64>>,
    left: Family<IndexLabels, Gauge<u64, AtomicU64>>,
}

impl BackgroundMetrics {
    pub fn register(&self, registry: &mut Registry) {
        registry.register_with_unit(
            "background_share",
            "Share of time that each kind of background work may use, in the most contended reactor",
            Unit::Other("ratio".to_owned()),
            self.share.clone(),
        );
        registry.register_with_unit(
            "index_build_done",
            "Estimated fraction of the table that a new index contains, on the metadata leader",
            Unit::Other("ratio".to_owned()),
            self.done.clone(),
        );
        registry.register_with_unit(
            "index_build_remaining",
            "Estimated time until a new index is built, on the metadata leader",
            Unit::Seconds,
            self.left.clone(),
        );
    }

    /// Takes each reactor's share in percent and its index builds. Builds that have ended
    /// disappear.
    pub fn update(&self, reactors: Vec<(u32, Vec<IndexBuild>)>) {
        if let Some(percent) = reactors.iter().map(|(percent, _)| *percent).min() {
            self.share.set(f64::from(percent) / 100.0);
        }
        self.done.clear();
        self.left.clear();
        for build in reactors.into_iter().flat_map(|(_, builds)| builds) {
            let labels = IndexLabels {
                account: build.account,
                table: build.table,
                index: build.index,
            };
            self.done.get_or_create(&labels).set(build.done);
            if let Some(seconds) = build.seconds_left {
                self.left.get_or_create(&labels).set(seconds);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use prometheus_client::encoding::text::encode;

    use super::*;

    #[test]
    fn a_build_is_exported_until_it_ends() {
        let (metrics, mut registry) = (BackgroundMetrics::default(), Registry::default());
        metrics.register(&mut registry);
        let scrape = || {
            let mut text = String::new();
            encode(&mut text, &registry).unwrap();
            text
        };
        let build = IndexBuild {
            account: "a\"b".into(),
            table: "rides".into(),
            index: "by-city".into(),
            done: 0.5,
            seconds_left: Some(90),
        };
        metrics.update(vec![(100, vec![build]), (25, Vec::new())]);
        let labels = r#"{account="a\"b",table="rides",index="by-city"}"#;
        for line in [
            "background_share_ratio 0.25".to_owned(),
            format!("index_build_done_ratio{labels} 0.5"),
            format!("index_build_remaining_seconds{labels} 90"),
        ] {
            assert!(scrape().contains(&line), "{line} in {}", scrape());
        }
        metrics.update(vec![(100, Vec::new())]);
        assert!(!scrape().contains("rides"));
    }
}
