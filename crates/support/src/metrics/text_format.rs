//! The two text exposition formats. They carry the same samples but declare metric types differently.

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ExpositionFormat {
    OpenMetrics,
    /// Version 0.0.4, which every scraper supports.
    Prometheus,
}

impl ExpositionFormat {
    pub fn media_type(self) -> &'static str {
        match self {
            Self::OpenMetrics => "application/openmetrics-text; version=1.0.0; charset=utf-8",
            Self::Prometheus => "text/plain; version=0.0.4; charset=utf-8",
        }
    }
}

/// Converts OpenMetrics text to the older Prometheus format, which declares counters and info metrics by
/// their full sample name and has no `UNIT` or `EOF` lines. Exemplars would need stripping too, but we emit
/// none.
pub(crate) fn to_prometheus(open_metrics: &str) -> String {
    let mut text = String::with_capacity(open_metrics.len() + open_metrics.len() / 16);
    let mut help = "";
    for line in open_metrics.lines() {
        if let Some(described) = line.strip_prefix("# HELP ") {
            help = described.split_once(' ').map_or("", |(_, help)| help);
        } else if let Some((family, kind)) =
            line.strip_prefix("# TYPE ").and_then(|typed| typed.split_once(' '))
        {
            let (suffix, kind) = match kind {
                "counter" => ("_total", "counter"),
                "info" => ("_info", "gauge"),
                same => ("", same),
            };
            text.extend(["# HELP ", family, suffix, " ", help, "\n"]);
            text.extend(["# TYPE ", family, suffix, " ", kind, "\n"]);
        } else if !line.starts_with('#') {
            text.extend([line, "\n"]);
        }
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn prometheus_format_declares_full_sample_names() {
        let open_metrics = "# HELP build The version.\n# TYPE build info\nbuild_info{version=\"1\"} 1\n\
                    # HELP asked Requests.\n# TYPE asked counter\nasked_total{by=\"# EOF\"} 2\n\
                    # HELP took_seconds Time.\n# TYPE took_seconds histogram\n# UNIT took_seconds seconds\n\
                    took_seconds_sum 0.5\ntook_seconds_bucket{le=\"+Inf\"} 1\n\
                    # HELP open Open.\n# TYPE open gauge\nopen 1\n# EOF\n";
        let text = "# HELP build_info The version.\n# TYPE build_info gauge\nbuild_info{version=\"1\"} 1\n\
                    # HELP asked_total Requests.\n# TYPE asked_total counter\nasked_total{by=\"# EOF\"} 2\n\
                    # HELP took_seconds Time.\n# TYPE took_seconds histogram\n\
                    took_seconds_sum 0.5\ntook_seconds_bucket{le=\"+Inf\"} 1\n\
                    # HELP open Open.\n# TYPE open gauge\nopen 1\n";
        assert_eq!(to_prometheus(open_metrics), text);
    }
}
