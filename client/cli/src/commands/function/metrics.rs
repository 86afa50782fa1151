//! Reports the state of the tables that a worker writes as Prometheus metrics.

use crate::support::{
    metrics_server::{self, Labels},
    values,
};
use axum::Router;
use cairn_function::{Monitor, WrittenTable};
use prometheus_client::{
    metrics::{counter::Counter, family::Family, gauge::Gauge},
    registry::Registry,
};

pub(super) fn routes(pool: String, monitor: Monitor) -> Router {
    metrics_server::routes(move || registry(&pool, &monitor.tables(), values::now_ms()))
}

fn registry(pool: &str, tables: &[WrittenTable], now_ms: i64) -> Registry {
    let [failing, lag, delay, delay_limit] = [(); 4].map(|()| Family::<Labels, Gauge>::default());
    let [rows, errors, files, losses] = [(); 4].map(|()| Family::<Labels, Counter>::default());
    let signed = |value: u64| i64::try_from(value).unwrap_or(i64::MAX);
    for table in tables {
        let labels = vec![("pool", pool.to_owned()), ("table", table.name.clone())];
        failing.get_or_create(&labels).set(i64::from(table.is_failing));
        let Some(progress) = &table.progress else { continue };
        if let Some(offsets) = progress.lag {
            lag.get_or_create(&labels).set(signed(offsets));
        }
        delay.get_or_create(&labels).set(signed(progress.delay_ms(now_ms) / 1000));
        delay_limit.get_or_create(&labels).set(signed(progress.delay_limit_ms() / 1000));
        rows.get_or_create(&labels).inc_by(progress.counters.rows);
        errors.get_or_create(&labels).inc_by(progress.counters.errors);
        files.get_or_create(&labels).inc_by(progress.counters.files);
        losses.get_or_create(&labels).inc_by(progress.counters.losses);
    }
    let mut registry = Registry::with_prefix("cairn_table");
    registry.register("failing", "1 while the table is failing or stopped", failing);
    registry.register("lag_offsets", "Readable offsets that the table lacks", lag);
    registry.register("delay_seconds", "The table has all records that are older than this", delay);
    registry.register(
        "delay_limit_seconds",
        "The delay above which the table counts as lagging",
        delay_limit,
    );
    registry.register("rows", "Committed rows", rows);
    registry.register("row_errors", "Committed rows whose record did not fit the columns", errors);
    registry.register("files", "Committed data files", files);
    registry.register("losses", "Reported ranges of deleted, corrupt or truncated records", losses);
    registry
}

#[cfg(test)]
mod tests {
    use super::*;
    use cairn_pool::TableProgress;
    use prometheus_client::encoding::text::encode;

    #[test]
    fn table_that_was_never_loaded_reports_only_its_failure() {
        let progress =
            TableProgress { lag: Some(7), behind_since_ms: Some(1000), ..TableProgress::default() };
        let tables = [
            WrittenTable { name: "a".into(), is_failing: false, progress: Some(progress) },
            WrittenTable { name: "b".into(), is_failing: true, progress: None },
        ];
        let mut text = String::new();
        encode(&mut text, &registry("p", &tables, 91_000)).unwrap();
        for line in [
            r#"cairn_table_lag_offsets{pool="p",table="a"} 7"#,
            r#"cairn_table_delay_seconds{pool="p",table="a"} 90"#,
            r#"cairn_table_losses_total{pool="p",table="a"} 0"#,
            r#"cairn_table_failing{pool="p",table="b"} 1"#,
        ] {
            assert!(text.contains(line), "{text}");
        }
        assert_eq!(text.matches(r#"table="b""#).count(), 1);
    }
}
