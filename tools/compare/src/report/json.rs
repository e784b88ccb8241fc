//! All runs as JSON.

use serde_json::{Value, json};

use crate::rounds::Row;

pub fn json(rows: &[Row]) -> String {
    let runs = rows.iter().flat_map(|row| {
        row.runs.iter().enumerate().map(move |(at, run)| -> Value {
            let mut fields = json!({
                "store": row.name(),
                "nodes": row.cell.nodes,
                "operation": row.cell.name(),
                "synced": row.synced,
                "bytes": row.cell.bytes,
                "connections": row.cell.connections,
                "pipe": row.cell.pipe,
                "round": at + 1,
                "operations": run.operations,
                "seconds": run.seconds,
                "p50_us": run.p50_us,
                "p99_us": run.p99_us,
                "server_us": run.server_us,
            });
            if let Some(contention) = run.contention {
                fields["fewest"] = contention.fewest.into();
                fields["most"] = contention.most.into();
                fields["attempts"] = contention.attempts.into();
            }
            fields
        })
    });
    format!("{:#}\n", json!({ "runs": Vec::from_iter(runs) }))
}
