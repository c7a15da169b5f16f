//! The health that the brokers and their tables report.

use super::context::{CALL_TIMEOUT, Context, items};
use super::plan::{BROKERS, Kind, Plan};
use serde_json::Value;
use tokio::time::timeout;

/// These problems only record recent failures of links.
const LINK_HISTORY: [&str; 3] = ["link_flapping", "link_lost", "connects_delayed"];

/// The brokers that are not linked or not healthy, and the tables that are not complete, each with its problem.
pub(super) async fn problems(cx: &Context, plan: &Plan) -> Vec<(String, String)> {
    let mut problems = Vec::new();
    for (broker, name) in BROKERS.into_iter().enumerate() {
        problems.extend(broker_problem(cx, broker).await.map(|problem| (name.to_owned(), problem)));
    }
    for table in plan.readers.iter().filter(|it| it.kind == Kind::Table) {
        if timeout(CALL_TIMEOUT, is_complete(cx, table.broker, &table.name())).await != Ok(Some(true)) {
            problems.push((table.name(), "it is not ready, or reports a loss".into()));
        }
    }
    problems
}

async fn broker_problem(cx: &Context, broker: usize) -> Option<String> {
    let Some(status) = cx.call(broker, "GET /status", "", &Value::Null).await else {
        return Some("it does not respond".into());
    };
    let core = &status["broker"];
    if items(&core["uplink"]["path"]).is_empty() && !items(&core["links"]).iter().any(|link| link["in_sync"] == true) {
        return Some("it has no link".into());
    }
    let has_loss = cx.ledger.lock().has_loss_at(broker);
    let is_expected = |kind: &str| LINK_HISTORY.contains(&kind) || kind == "gap" && has_loss;
    let problem = items(&status["health"]["problems"]).iter().find(|it| !it["kind"].as_str().is_some_and(is_expected));
    problem.map(Value::to_string)
}

async fn is_complete(cx: &Context, broker: usize, table: &str) -> Option<bool> {
    let mut response = cx.open(broker, &format!("GET /v1/live?table={table}&once"), "", &Value::Null).await?;
    let mut changes = Vec::<Value>::new();
    while let Some(line) = response.line().await {
        changes.extend(serde_json::from_str(&line).ok());
    }
    let has = |field| changes.iter().any(|change| change.get(field).is_some());
    Some(has("ready") && !has("lost"))
}
