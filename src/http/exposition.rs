//! The Prometheus text exposition format.
//!
//! The counters belong to the threads that increment them, and are read at each scrape. The
//! Prometheus client libraries want to own their counters, so this small writer is used instead.
//!
//! Invariant: each metric has its help and type once, before all its samples, and no sample appears
//! twice.

use std::fmt::{Display, Write as _};

/// The content type of the format.
pub(crate) const CONTENT_TYPE: &str = "text/plain; version=0.0.4; charset=utf-8";

/// The labels of a sample.
pub(crate) type Labels<'a> = &'a [(&'a str, &'a str)];

/// A page of metrics.
#[derive(Debug, Default)]
pub(crate) struct Page(String);

impl Page {
    /// Adds a counter, whose name ends in `_total`.
    pub(crate) fn counter(&mut self, name: &str, help: &str, samples: &[(Labels<'_>, u64)]) {
        self.head(name, help, "counter");
        samples.iter().for_each(|(labels, value)| self.sample(name, "", labels, value));
    }

    /// Adds a gauge.
    pub(crate) fn gauge<N: Display>(
        &mut self,
        name: &str,
        help: &str,
        samples: &[(Labels<'_>, N)],
    ) {
        self.head(name, help, "gauge");
        samples.iter().for_each(|(labels, value)| self.sample(name, "", labels, value));
    }

    /// Begins a histogram, whose samples [`Page::buckets`] adds.
    pub(crate) fn histogram(&mut self, name: &str, help: &str) {
        self.head(name, help, "histogram");
    }

    /// Adds the samples of a histogram: the cumulative count for each bound, the sum and the total
    /// count. `counts` has one more entry than `bounds`, for `+Inf`.
    pub(crate) fn buckets(
        &mut self,
        name: &str,
        labels: Labels<'_>,
        (bounds, counts): (&[f64], &[u64]),
        sum: f64,
    ) {
        let mut below = 0;
        let bounds = bounds.iter().map(ToString::to_string).chain(["+Inf".to_owned()]);
        for (bound, count) in bounds.zip(counts) {
            below += count;
            self.sample(name, "_bucket", &[labels, &[("le", bound.as_str())]].concat(), below);
        }
        self.sample(name, "_sum", labels, sum);
        self.sample(name, "_count", labels, below);
    }

    fn head(&mut self, name: &str, help: &str, kind: &str) {
        let help = help.replace('\\', r"\\").replace('\n', r"\n");
        let _ = write!(self.0, "# HELP {name} {help}\n# TYPE {name} {kind}\n");
    }

    fn sample(&mut self, name: &str, suffix: &str, labels: Labels<'_>, value: impl Display) {
        self.0.push_str(name);
        self.0.push_str(suffix);
        for (at, (label, text)) in labels.iter().enumerate() {
            let text = text.replace('\\', r"\\").replace('\n', r"\n").replace('"', "\\\"");
            let _ = write!(self.0, "{}{label}=\"{text}\"", if at == 0 { '{' } else { ',' });
        }
        let end = if labels.is_empty() { "" } else { "}" };
        let _ = writeln!(self.0, "{end} {value}");
    }

    /// The whole page.
    pub(crate) fn finish(self) -> String {
        self.0
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_page_is_in_the_text_format_0_0_4() {
        let mut page = Page::default();
        page.counter("a_total", "Counts a\\b.", &[(&[], 3)]);
        page.gauge("b", "Two\nlines.", &[(&[("name", "say \"x\"\\\n"), ("up", "yes")], 1.5)]);
        page.histogram("c_seconds", "Times.");
        page.buckets("c_seconds", &[("kind", "get")], (&[0.001, 2.5], &[2, 1, 1]), 7.25);
        let expected = r#"# HELP a_total Counts a\\b.
# TYPE a_total counter
a_total 3
# HELP b Two\nlines.
# TYPE b gauge
b{name="say \"x\"\\\n",up="yes"} 1.5
# HELP c_seconds Times.
# TYPE c_seconds histogram
c_seconds_bucket{kind="get",le="0.001"} 2
c_seconds_bucket{kind="get",le="2.5"} 3
c_seconds_bucket{kind="get",le="+Inf"} 4
c_seconds_sum{kind="get"} 7.25
c_seconds_count{kind="get"} 4
"#;
        assert_eq!(page.finish(), expected);
    }
}
