//! Collects the metrics of one scrape.
//!
//! One call gives a gauge its name, help and values. Every scrape starts empty, so a series ends
//! when it is no longer reported. A family without samples is omitted.

use prometheus_client::encoding::{EncodeMetric, MetricEncoder, text};
use prometheus_client::metrics::MetricType;
use prometheus_client::registry::{Metric, Registry, Unit};
use std::collections::BTreeMap;
use std::fmt;

/// A name that ends in one of these declares it as its OpenMetrics unit.
const UNITS: [&str; 5] = ["bytes", "celsius", "ratio", "seconds", "watts"];
/// The exceptions, which were released without a `# UNIT` line.
const WITHOUT_UNIT: [&str; 6] = [
    "image_store_limit_bytes",
    "image_store_used_bytes",
    "pool_queue_oldest_age_seconds",
    "standby_capacity_ratio",
    "uploads_bytes",
    "usage_engine_seconds",
];

type Labels = Vec<(&'static str, String)>;

/// The families that have been reported so far. Names are given without the prefix `atelier_`.
pub(super) struct Scrape(Registry);

impl Scrape {
    pub(super) fn new() -> Scrape {
        Scrape(Registry::with_prefix("atelier"))
    }

    /// Reports a gauge without labels.
    pub(super) fn gauge(&mut self, name: &str, help: &str, value: impl Value) {
        self.add(name, help, Samples::new([(Labels::new(), value)]));
    }

    /// Reports a gauge with one label, from pairs of the label's value and the gauge's.
    pub(super) fn gauge_by(
        &mut self,
        name: &str,
        help: &str,
        label: &'static str,
        values: impl IntoIterator<Item = (impl ToString, impl Value)>,
    ) {
        let samples =
            values.into_iter().map(|(key, value)| (vec![(label, key.to_string())], value));
        self.add(name, help, Samples::new(samples));
    }

    /// Reports a gauge that is 1 for each distinct label set.
    pub(super) fn info_gauge(
        &mut self,
        name: &str,
        help: &str,
        series: impl IntoIterator<Item = Labels>,
    ) {
        self.add(name, help, Samples::new(series.into_iter().map(|labels| (labels, true))));
    }

    /// Starts a group of gauges that have one series for each row.
    pub(super) fn table<T>(&mut self, rows: Vec<T>, labels: fn(&T) -> Labels) -> Table<'_, T> {
        Table { scrape: self, rows, labels }
    }

    /// Reports a metric of any type, such as a counter or a histogram of events.
    pub(super) fn add(&mut self, name: &str, help: &str, metric: impl Metric) {
        match name.rsplit_once('_') {
            Some((stem, unit)) if UNITS.contains(&unit) && !WITHOUT_UNIT.contains(&name) => {
                self.0.register_with_unit(stem, help, Unit::Other(unit.to_owned()), metric);
            }
            _ => self.0.register(name, help, metric),
        }
    }

    /// Encodes the scrape in the OpenMetrics text format.
    pub(super) fn encode(self) -> String {
        let mut text = String::new();
        text::encode(&mut text, &self.0).expect("a String takes every write");
        text
    }
}

/// Things that several gauges describe, such as GPUs or pools.
pub(super) struct Table<'a, T> {
    scrape: &'a mut Scrape,
    rows: Vec<T>,
    labels: fn(&T) -> Labels,
}

impl<T> Table<'_, T> {
    /// Reports a gauge with one series for each row.
    pub(super) fn gauge<V: Value>(&mut self, name: &str, help: &str, value: impl Fn(&T) -> V) {
        let samples = self.rows.iter().map(|row| ((self.labels)(row), value(row)));
        self.scrape.add(name, help, Samples::new(samples));
    }
}

#[derive(Debug)]
struct Samples(BTreeMap<Labels, Number>);

impl Samples {
    fn new(values: impl IntoIterator<Item = (Labels, impl Value)>) -> Samples {
        let present =
            values.into_iter().filter_map(|(labels, value)| Some((labels, value.number()?)));
        Samples(present.collect())
    }
}

impl EncodeMetric for Samples {
    fn encode(&self, mut encoder: MetricEncoder<'_>) -> fmt::Result {
        for (labels, number) in &self.0 {
            if labels.is_empty() {
                number.encode(&mut encoder)?;
            } else {
                number.encode(&mut encoder.encode_family(labels)?)?;
            }
        }
        Ok(())
    }

    fn metric_type(&self) -> MetricType {
        MetricType::Gauge
    }

    fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

#[derive(Debug)]
pub(super) enum Number {
    Integer(i64),
    Float(f64),
}

impl Number {
    fn encode(&self, encoder: &mut MetricEncoder<'_>) -> fmt::Result {
        match self {
            Number::Integer(value) => encoder.encode_gauge(value),
            Number::Float(value) => encoder.encode_gauge(value),
        }
    }
}

/// The value of a gauge. `true` is 1, and `None` omits the sample.
pub(super) trait Value {
    fn number(self) -> Option<Number>;
}

trait Integer: TryInto<i64> {}
impl Integer for bool {}
impl Integer for i32 {}
impl Integer for i64 {}
impl Integer for u32 {}
impl Integer for u64 {}
impl Integer for usize {}

impl<T: Integer> Value for T {
    fn number(self) -> Option<Number> {
        Some(Number::Integer(self.try_into().unwrap_or(i64::MAX)))
    }
}

impl Value for f64 {
    fn number(self) -> Option<Number> {
        Some(Number::Float(self))
    }
}

impl<T: Value> Value for Option<T> {
    fn number(self) -> Option<Number> {
        self?.number()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn absent_values_and_repeated_series_are_omitted() {
        let mut scrape = Scrape::new();
        scrape.gauge("absent", "Absent", None::<u64>);
        scrape.gauge("uploads_bytes", "Size", u64::MAX);
        scrape.gauge_by("power_watts", "Power", "gpu", [(0, None), (1, Some(2.0))]);
        scrape.info_gauge("model", "Model", vec![vec![("name", "a\"b".to_owned())]; 2]);

        let expected = r#"# HELP atelier_uploads_bytes Size.
# TYPE atelier_uploads_bytes gauge
atelier_uploads_bytes 9223372036854775807
# HELP atelier_power_watts Power.
# TYPE atelier_power_watts gauge
# UNIT atelier_power_watts watts
atelier_power_watts{gpu="1"} 2.0
# HELP atelier_model Model.
# TYPE atelier_model gauge
atelier_model{name="a\"b"} 1
# EOF
"#;
        assert_eq!(scrape.encode(), expected);
    }
}
