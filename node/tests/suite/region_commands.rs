//! `atelier region`, `status` and `doctor` against a cluster of real processes.

use serde_json::{Value, json};

use crate::support::models::{is_served_by, json_of, list};
use crate::support::{Cluster, Setup};

#[tokio::test(flavor = "multi_thread")]
async fn an_operator_switches_regions_and_doctor_names_the_weaknesses() {
    let cluster = Cluster::start(Setup::default());
    cluster.await_registry().await;
    cluster.await_models("all nodes serve", |models| is_served_by(models, 3));
    cluster.cli_refuses(&["region", "set-primary", "north"], "member label ID region=NAME");
    for (node, label) in [("1", "region=north"), ("2", "region=north"), ("3", "region=south")] {
        cluster.cli(&["member", "label", node, label]);
    }
    cluster.cli_refuses(&["region", "failback"], "region set-primary");
    cluster.cli_refuses(&["region", "set-primary", "east"], "north, south");
    assert_eq!(cluster.cli(&["region", "set-primary", "north"])["active"], "north");

    let away = cluster.cli(&["region", "switch", "south"]);
    assert_eq!((&away["active"], &away["held"]), (&json!("south"), &json!(true)));
    assert_eq!(cluster.cli(&["region", "status"])["last_switch"]["cause"], "requested");
    assert_eq!(json_of(&cluster.run_cli(&["status"]))["regions"]["primary"], "north");
    let doctor = json_of(&cluster.run_cli(&["doctor"]));
    for name in ["region", "region loss", "drill"] {
        let warns = |check: &Value| check["check"] == name && check["level"] == "warn";
        assert!(list(&doctor["checks"]).iter().any(warns), "{name}: {doctor:#}");
    }

    assert_eq!(cluster.cli(&["region", "failback"])["active"], "north");
    cluster.cli(&["member", "drain", "3"]);
    cluster.cli_refuses(&["region", "switch", "south"], "--force");
    assert_eq!(cluster.cli(&["region", "set-primary", "--none"])["primary"], Value::Null);
}
