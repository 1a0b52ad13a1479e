//! The inventory over HTTP.

use super::*;

#[tokio::test]
async fn the_inventory_refuses_a_member_that_does_not_exist() {
    let door = door().risen();
    let report = door.get("/api/v1/inventory").await.json();
    assert_eq!((&report["missing"], &report["complete"]), (&json!(0), &json!(true)));
    assert_eq!(door.get("/api/v1/inventory?without=77").await.status, StatusCode::NOT_FOUND);
    assert_eq!(door.get("/api/v1/inventory?without=x").await.status, StatusCode::BAD_REQUEST);
}
