//! Writes metrics as text, in the format that the client asks for.
//!
//! Both formats have the same samples. They differ in the names of counter families, and in types that only OpenMetrics
//! has.

/// The content type of OpenMetrics text, version 1.0.0.
pub(crate) const OPEN_METRICS: &str = "application/openmetrics-text; version=1.0.0; charset=utf-8";
/// The content type of Prometheus's own text format.
pub(crate) const PLAIN: &str = "text/plain; version=0.0.4; charset=utf-8";

/// Whether a client that sent this `Accept` header prefers OpenMetrics: it must name it, and not rank plain text
/// higher.
pub(crate) fn wants_open_metrics(accept: &str) -> bool {
    let quality = |wanted: &str| {
        let ranges = accept.split(',').map(|range| range.split(';').map(str::trim).collect::<Vec<_>>());
        let mut found = ranges.filter(|range| range[0].eq_ignore_ascii_case(wanted));
        found
            .next()
            .map(|range| range.iter().find_map(|part| part.strip_prefix("q=")?.parse().ok()).unwrap_or(1.0))
    };
    let open_metrics: f32 = quality("application/openmetrics-text").unwrap_or(0.0);
    open_metrics > 0.0 && open_metrics >= quality("text/plain").unwrap_or(0.0)
}

/// Converts OpenMetrics text to Prometheus's own format.
pub(crate) fn plain(open_metrics: &str) -> String {
    let mut text = String::with_capacity(open_metrics.len());
    let mut lines = open_metrics.lines().peekable();
    while let Some(line) = lines.next() {
        // The type on the next line decides how the family is named.
        let kind = lines.peek().and_then(|next| family(next, "TYPE"));
        match (family(line, "HELP"), family(line, "TYPE"), kind) {
            (Some((name, help)), _, Some((_, kind))) => {
                text.push_str(&format!("# HELP {name}{} {help}\n", renamed(kind).0));
            }
            (_, Some((name, kind)), _) => {
                let (suffix, kind) = renamed(kind);
                text.push_str(&format!("# TYPE {name}{suffix} {kind}\n"));
            }
            _ => text.extend([line, "\n"]),
        }
    }
    text
}

/// The name and the value in a line about a family.
fn family<'a>(line: &'a str, what: &str) -> Option<(&'a str, &'a str)> {
    line.strip_prefix("# ")?.strip_prefix(what)?.strip_prefix(' ')?.split_once(' ')
}

/// The suffix that this type's samples have and that Prometheus's own format includes in the family's name; and the
/// type's name in that format.
fn renamed(kind: &str) -> (&'static str, &str) {
    match kind {
        "counter" => ("_total", kind),
        "info" => ("_info", "gauge"),
        "unknown" => ("", "untyped"),
        _ => ("", kind),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_client_gets_what_it_asks_for() {
        let prometheus = "application/openmetrics-text;version=1.0.0;q=0.5,application/openmetrics-text;version=0.0.1;q=0.4,\
                          text/plain;version=0.0.4;q=0.3,*/*;q=0.2";
        for (accept, wanted) in [
            (prometheus, true),
            ("application/openmetrics-text; version=1.0.0", true),
            ("", false),
            ("*/*", false),
            ("text/plain", false),
            ("text/plain;version=0.0.4;q=0.6,application/openmetrics-text;q=0.5", false),
            ("application/openmetrics-text;q=0,*/*", false),
        ] {
            assert_eq!(wants_open_metrics(accept), wanted, "{accept}");
        }
    }

    #[test]
    fn in_plain_text_families_are_named_like_their_samples() {
        let open_metrics = "# HELP a_build The version.\n# TYPE a_build info\na_build_info{version=\"1\"} 1\n\
                            # HELP a_writes Writes.\n# TYPE a_writes counter\na_writes_total{of=\"# TYPE x counter\"} 7\n\
                            # HELP a_time_seconds Times.\n# TYPE a_time_seconds histogram\na_time_seconds_sum 0.5\n# EOF\n";
        let expected = "# HELP a_build_info The version.\n# TYPE a_build_info gauge\na_build_info{version=\"1\"} 1\n\
                        # HELP a_writes_total Writes.\n# TYPE a_writes_total counter\na_writes_total{of=\"# TYPE x counter\"} 7\n\
                        # HELP a_time_seconds Times.\n# TYPE a_time_seconds histogram\na_time_seconds_sum 0.5\n# EOF\n";
        assert_eq!(plain(open_metrics), expected);
    }
}
