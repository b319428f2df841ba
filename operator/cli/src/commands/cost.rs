//! `cost`: compares billing modes and table classes for the recorded usage of each table.
//!
//! The nodes replay the usage, because they have the history and the auto scaling algorithm. This
//! module applies the prices.

use std::path::{Path, PathBuf};

use kv_proto::admin::{GetUsageRequest, TableUsage, UnitsUsage};
use serde::{Deserialize, Serialize};

use super::show::{Format, columns};
use super::{Error, ObservedCluster};

/// The hours of an average month.
const MONTH_HOURS: f64 = 730.0;
const GIB: f64 = (1_u64 << 30) as f64;

/// What `cost` compares.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CostRequest {
    /// The file with the prices.
    pub prices: PathBuf,
    /// The only table to compare, if any.
    pub table: Option<String>,
    /// The account that owns the tables.
    pub account: String,
    /// The number of past days to consider.
    pub days: u32,
    /// The output format.
    pub format: Format,
}

/// The content of the file with the prices. They can be in any currency.
#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
struct Prices {
    standard: ClassPrices,
    infrequent_access: ClassPrices,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
struct ClassPrices {
    million_read_units: Price,
    million_write_units: Price,
    read_unit_hour: Price,
    write_unit_hour: Price,
    gib_month: Price,
}

#[derive(Clone, Copy, Debug, Deserialize)]
#[serde(try_from = "f64")]
struct Price(f64);

impl TryFrom<f64> for Price {
    type Error = &'static str;

    fn try_from(price: f64) -> Result<Self, Self::Error> {
        if price.is_finite() && price >= 0.0 {
            Ok(Self(price))
        } else {
            Err("a price must be a number that is not negative")
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
enum Mode {
    OnDemand,
    Provisioned,
    AutoScaled,
}

/// The cost of one table in one class and billing mode. Amounts are per month.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
struct Estimate {
    table: String,
    class: &'static str,
    mode: Mode,
    recorded_minutes: u64,
    capacity: f64,
    storage: f64,
    total: f64,
    /// The percentage of the requested units that this mode would have throttled.
    throttled_percent: f64,
    /// No option that throttles as little costs less.
    is_best: bool,
}

/// Returns the comparison as text.
///
/// # Errors
/// Fails if the prices are invalid, no node responds, or the table does not exist.
pub async fn cost(cluster: &mut ObservedCluster, request: CostRequest) -> Result<String, Error> {
    let prices = read_prices(&request.prices)?;
    let addresses = cluster.addresses()?;
    let mut page = GetUsageRequest {
        account: request.account,
        table: request.table.unwrap_or_default(),
        after: String::new(),
        days: request.days,
    };
    let mut rows = Vec::new();
    loop {
        let reply = cluster.clients.usage(&addresses, page.clone()).await;
        let reply = reply.map_err(|error| Error::request("read the usage history", &error))?;
        rows.extend(
            reply
                .tables
                .iter()
                .flat_map(|table| estimates(table, &prices)),
        );
        if reply.next_after.is_empty() {
            break;
        }
        page.after = reply.next_after;
    }
    match request.format {
        Format::Table => Ok(table(&rows)),
        Format::Json => serde_json::to_string_pretty(&rows)
            .map(|text| text + "\n")
            .map_err(Error::Json),
        Format::Yaml => serde_yaml::to_string(&rows).map_err(Error::Yaml),
    }
}

fn read_prices(file: &Path) -> Result<Prices, Error> {
    let text = std::fs::read_to_string(file).map_err(|source| Error::Read {
        file: file.to_owned(),
        source,
    })?;
    serde_yaml::from_str(&text).map_err(|source| Error::InvalidPrices {
        file: file.to_owned(),
        source,
    })
}

/// Returns the cost of one direction of a table or an index during `hours`, and the units that the
/// mode would have throttled.
fn price(units: &UnitsUsage, mode: Mode, prices: &ClassPrices, hours: f64) -> (f64, f64) {
    let (Price(million), Price(unit_hour)) = if units.write {
        (prices.million_write_units, prices.write_unit_hour)
    } else {
        (prices.million_read_units, prices.read_unit_hour)
    };
    match mode {
        Mode::OnDemand => (units.consumed / 1e6 * million, 0.0),
        Mode::Provisioned => (
            units.fixed_units as f64 * hours * unit_hour,
            units.fixed_throttled,
        ),
        Mode::AutoScaled => (units.scaled_unit_hours * unit_hour, units.scaled_throttled),
    }
}

/// Returns the six options of a table, or none if it has no recorded usage.
fn estimates(usage: &TableUsage, prices: &Prices) -> Vec<Estimate> {
    if usage.minutes == 0 {
        return Vec::new();
    }
    let hours = usage.minutes as f64 / 60.0;
    let demand: f64 = usage.units.iter().map(|u| u.consumed + u.throttled).sum();
    let classes = [
        ("Standard", &prices.standard),
        ("InfrequentAccess", &prices.infrequent_access),
    ];
    let mut rows = Vec::new();
    for (class, prices) in classes {
        for mode in [Mode::OnDemand, Mode::Provisioned, Mode::AutoScaled] {
            let parts = usage.units.iter().map(|u| price(u, mode, prices, hours));
            let (cost, throttled) = parts.fold((0.0, 0.0), |a, b| (a.0 + b.0, a.1 + b.1));
            let capacity = cost / hours * MONTH_HOURS;
            let storage = usage.bytes as f64 / GIB * prices.gib_month.0;
            rows.push(Estimate {
                table: usage.table.clone(),
                class,
                mode,
                recorded_minutes: usage.minutes,
                capacity,
                storage,
                total: capacity + storage,
                throttled_percent: throttled / demand.max(1.0) * 100.0,
                is_best: false,
            });
        }
    }
    let unthrottled = rows.iter_mut().filter(|row| row.throttled_percent == 0.0);
    if let Some(best) = unthrottled.min_by(|a, b| a.total.total_cmp(&b.total)) {
        best.is_best = true;
    }
    rows
}

fn table(rows: &[Estimate]) -> String {
    if rows.is_empty() {
        return "no usage has been recorded yet; it is recorded at the end of each minute\n"
            .to_owned();
    }
    let head = [
        "TABLE",
        "RECORDED",
        "CLASS",
        "MODE",
        "CAPACITY",
        "STORAGE",
        "TOTAL",
        "THROTTLED",
        "",
    ];
    let cells = |row: &Estimate| {
        [
            row.table.clone(),
            match row.recorded_minutes {
                minutes @ 0..=59 => format!("{minutes} min"),
                minutes => format!("{:.1} h", minutes as f64 / 60.0),
            },
            row.class.to_owned(),
            format!("{:?}", row.mode),
            format!("{:.2}", row.capacity),
            format!("{:.2}", row.storage),
            format!("{:.2}", row.total),
            format!("{:.2} %", row.throttled_percent),
            if row.is_best { "best" } else { "" }.to_owned(),
        ]
    };
    let all = std::iter::once(head.map(String::from)).chain(rows.iter().map(cells));
    columns(&all.collect::<Vec<_>>())
        + "\nAmounts are per month. The best option is the cheapest one that throttles nothing.\n"
}

#[cfg(test)]
mod tests {
    use super::*;

    const EXAMPLE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../examples/prices.yaml");

    #[test]
    fn prices_each_option_for_a_month_and_prefers_one_without_throttling() {
        let writes = UnitsUsage {
            write: true,
            consumed: 8e6,
            fixed_units: 100,
            fixed_throttled: 4e5,
            scaled_unit_hours: 7_300.0,
            ..UnitsUsage::default()
        };
        let usage = TableUsage {
            table: "rides".to_owned(),
            bytes: 10 << 30,
            minutes: 73 * 60,
            units: vec![writes],
            ..TableUsage::default()
        };
        let mut prices = read_prices(Path::new(EXAMPLE)).unwrap();
        prices.standard.million_write_units = Price(1.0);
        let rows = estimates(&usage, &prices);
        let shown = |row: &Estimate| {
            let (total, throttled) = (row.total, row.throttled_percent);
            format!("{total:.2} {throttled:.0} {}", row.is_best)
        };
        let shown: Vec<String> = rows.iter().map(shown).collect();
        let expected = [
            "82.50 0 false",
            "49.95 5 false",
            "49.95 0 true",
            "63.40 0 false",
            "60.13 5 false",
            "60.13 0 false",
        ];
        assert_eq!(shown, expected);
        assert!(estimates(&TableUsage::default(), &prices).is_empty());
    }

    #[test]
    fn rejects_negative_and_unknown_prices() {
        let text = std::fs::read_to_string(EXAMPLE).unwrap();
        for (old, new, message) in [
            ("0.25", "-0.25", "not negative"),
            ("gibMonth", "gbMonth", "unknown field `gbMonth`"),
        ] {
            let error = serde_yaml::from_str::<Prices>(&text.replace(old, new)).unwrap_err();
            assert!(error.to_string().contains(message), "{error}");
        }
    }
}
