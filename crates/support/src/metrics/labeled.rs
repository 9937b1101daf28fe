//! A metric family with one series per label value. The family is only assembled at encoding time, so
//! instrumented code holds its series directly and avoids a lookup.

use std::fmt;

use prometheus_client::encoding::{EncodeMetric, MetricEncoder};
use prometheus_client::metrics::{MetricType, TypedMetric};

type Labels = Vec<(&'static str, String)>;

#[derive(Debug)]
pub(crate) struct LabeledFamily<M>(Vec<(Labels, M)>);

impl<M> LabeledFamily<M> {
    /// Builds a family with one label.
    pub(crate) fn by<V: ToString>(label: &'static str, series: impl IntoIterator<Item = (V, M)>) -> Self {
        Self(series.into_iter().map(|(value, metric)| (vec![(label, value.to_string())], metric)).collect())
    }

    pub(crate) fn by_all<const N: usize>(
        labels: [&'static str; N],
        series: impl IntoIterator<Item = ([String; N], M)>,
    ) -> Self {
        Self(
            series
                .into_iter()
                .map(|(values, metric)| (labels.into_iter().zip(values).collect(), metric))
                .collect(),
        )
    }

    /// Builds a family with two labels.
    pub(crate) fn by_two<V: ToString, W: ToString>(
        labels: [&'static str; 2],
        series: impl IntoIterator<Item = (V, W, M)>,
    ) -> Self {
        let [first, second] = labels;
        let labeled = |(one, two, metric): (V, W, M)| {
            (vec![(first, one.to_string()), (second, two.to_string())], metric)
        };
        Self(series.into_iter().map(labeled).collect())
    }
}

impl<M: EncodeMetric + TypedMetric> EncodeMetric for LabeledFamily<M> {
    fn encode(&self, mut encoder: MetricEncoder) -> fmt::Result {
        self.0.iter().try_for_each(|(labels, metric)| metric.encode(encoder.encode_family(labels)?))
    }

    fn metric_type(&self) -> MetricType {
        M::TYPE
    }
}
