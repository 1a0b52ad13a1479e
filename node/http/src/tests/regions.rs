//! The regions over HTTP.

use super::*;
use atelier_state::regions::{Drill, RegionsChange, SwitchCause};

#[tokio::test]
async fn regions_show_the_last_switch_and_the_last_drill() {
    let door = door().risen();
    let before = door.get("/api/v1/regions").await.json();
    assert_eq!((&before["primary"], &before["last_drill"]), (&json!(""), &Value::Null));

    let drill = Drill { target: "leader".to_owned(), passed: true, rto_ms: 900, at_ms: 7 };
    let changes = [
        RegionsChange::SetPrimary("north".to_owned()),
        RegionsChange::Switch("south".to_owned(), SwitchCause::Slow),
        RegionsChange::RecordDrill(drill),
    ];
    door.log.apply(&changes.map(|change| Command::regions(change, 5)));
    let after = door.get("/api/v1/regions").await.json();
    assert_eq!(after["active"], "south");
    assert_eq!(after["last_switch"], json!({ "from": "north", "cause": "slow", "at_ms": 5 }));
    assert_eq!(after["last_drill"]["rto_ms"], 900);
    assert_eq!(after["regions"][0]["healthy"], false);
}
