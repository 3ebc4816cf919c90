//! Converts the metrics page from OpenMetrics to Prometheus' text format 0.0.4.
//!
//! | OpenMetrics | text format |
//! |---|---|
//! | `# TYPE x counter`, sample `x_total` | `# TYPE x_total counter` |
//! | `# TYPE x info`, sample `x_info` | `# TYPE x_info gauge` |
//! | `# UNIT …`, `# EOF` | left out |
//!
//! Sample lines are the same in both.

/// Converts a page.
pub(super) fn prometheus(open_metrics: &str) -> String {
    let mut page = String::with_capacity(open_metrics.len());
    let mut help = None;
    for line in open_metrics.lines() {
        let mut words = line.splitn(4, ' ');
        match (words.next(), words.next(), words.next(), words.next()) {
            (Some("#"), Some("HELP"), Some(name), text) => help = Some((name, text)),
            (Some("#"), Some("TYPE"), Some(name), Some(kind)) => {
                let (suffix, kind) = match kind {
                    "counter" => ("_total", "counter"),
                    "info" => ("_info", "gauge"),
                    "unknown" => ("", "untyped"),
                    kind => ("", kind),
                };
                let help = help.take().filter(|(of, _)| *of == name).and_then(|(_, text)| text);
                if let Some(text) = help {
                    page.extend(["# HELP ", name, suffix, " ", text, "\n"]);
                }
                page.extend(["# TYPE ", name, suffix, " ", kind, "\n"]);
            }
            (Some("#"), ..) => {}
            _ => page.extend([line, "\n"]),
        }
    }
    page
}

#[cfg(test)]
mod tests {
    #[test]
    fn type_lines_get_the_suffix_of_their_samples() {
        let open = "# HELP a_swept Objects.\n# TYPE a_swept counter\na_swept_total 3\n\
                    # HELP a_agent It.\n# TYPE a_agent info\na_agent_info{version=\"1\"} 1\n\
                    # HELP a_b_seconds When.\n# TYPE a_b_seconds gauge\n\
                    # UNIT a_b_seconds seconds\n\
                    a_b_seconds{step=\"# x\"} 1.5\n# EOF\n";
        let text = "# HELP a_swept_total Objects.\n# TYPE a_swept_total counter\na_swept_total 3\n\
                    # HELP a_agent_info It.\n# TYPE a_agent_info gauge\n\
                    a_agent_info{version=\"1\"} 1\n\
                    # HELP a_b_seconds When.\n# TYPE a_b_seconds gauge\n\
                    a_b_seconds{step=\"# x\"} 1.5\n";
        assert_eq!(super::prometheus(open), text);
    }
}
