//! Finds an alarm, under which etcd refuses every write.

use serde_json::Value;

use super::client::{Client, MAKE_SPACE};
use crate::clock::BootInstant;
use crate::store::StoreResult;
use crate::store::doctor::Finding;

/// Finds the first alarm, or none if the user may not ask.
///
/// Listing the alarms writes a Raft entry, so a member's status is read instead. The list is needed only on etcd 3.3,
/// whose status lacks the alarms, and on versions that show the status only to root.
pub(super) fn find(client: &mut Client, deadline: BootInstant) -> StoreResult<Option<Finding>> {
    let status = client.call_if_allowed("maintenance/status", deadline)?;
    if status["version"].as_str().is_some_and(|version| !version.starts_with("3.3.")) {
        return Ok(in_status(&status).map(finding));
    }
    let list = client.call_if_allowed("maintenance/alarm", deadline)?;
    Ok(list["alarms"][0]["alarm"].as_str().map(finding))
}

/// Returns the first alarm among a status's errors, where it reads `memberID:7 alarm:NOSPACE `.
fn in_status(status: &Value) -> Option<&str> {
    let errors = status["errors"].as_array()?.iter().filter_map(Value::as_str);
    errors.flat_map(str::split_whitespace).find_map(|word| word.strip_prefix("alarm:"))
}

fn finding(alarm: &str) -> Finding {
    let fix = if alarm == "NOSPACE" { MAKE_SPACE } else { "replace the member that etcdctl alarm list names" };
    let why = "no lock can be taken, and no run is logged, until it is disarmed";
    Finding::problem("alarm", format!("the alarm {alarm} is raised"), why, fix)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    proptest::proptest! {
        #[test]
        fn an_alarm_is_found_among_other_errors(member: u64, alarm in "[A-Z]{1,9}", other in "[^:]*", gap in " {1,2}") {
            let status = json!({"errors": [other, format!("memberID:{member}{gap}alarm:{alarm} ")]});
            assert_eq!(in_status(&status), Some(alarm.as_str()));
            assert_eq!(in_status(&json!({"errors": [other, "etcdserver: no leader"]})), None);
        }
    }
}
