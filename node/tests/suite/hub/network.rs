//! Parallel downloads, rate limits, mirrors and proxies.

use super::*;

#[test]
fn files_are_downloaded_at_once() {
    let machine = Machine::new();
    machine.hub.state().awaited_downloads = 3;

    succeeded(machine.download(REPOSITORY));

    assert_eq!(machine.hub.downloads().len(), 3, "none timed out and was requested again");
}

#[test]
fn an_engine_reports_progress_while_it_waits_for_the_rate_limit() {
    for header in ["RateLimit: \"api\";r=0;t=500\r\n", "Retry-After: 500\r\n"] {
        let machine = Machine::new();
        machine.hub.state().refusals = vec![("/", 429, header)];

        let mut engine = machine.engine(&["--model", REPOSITORY]);
        let replies = [(); 3].map(|()| next_reply(&mut engine));
        engine.kill().unwrap();
        engine.wait().unwrap();

        assert!(replies.iter().all(|reply| matches!(reply, Reply::Loading(_))));
        assert_eq!(machine.hub.state().requests.len(), 1, "{header}");
    }
}

#[test]
fn a_rate_limit_is_retried_unless_it_lasts_too_long() {
    let machine = Machine::new();

    machine.hub.state().refusals = vec![("/", 429, "Retry-After: 86400\r\n")];
    assert_fails(machine.download(REPOSITORY), "asks to wait 86400 s; set HF_TOKEN");

    machine.hub.state().refusals = vec![("/", 429, "Retry-After: 0\r\n")];
    succeeded(machine.download(REPOSITORY));
}

#[test]
fn only_the_refusal_of_a_cdn_is_retried() {
    let machine = Machine::new();

    machine.hub.state().refusals = vec![("/api/", 403, "")];
    assert_fails(machine.download(REPOSITORY), "403 Forbidden; check the spelling");

    machine.hub.state().refusals = vec![("/cdn/", 403, "")];
    succeeded(machine.plan(&["--model", REPOSITORY]).output().unwrap());
}

#[test]
fn a_mirror_needs_no_route_for_trees() {
    let machine = Machine::new();
    machine.hub.state().lacks_trees = true;

    succeeded(machine.plan(&["--model", REPOSITORY]).output().unwrap());
}

#[test]
fn requests_go_through_a_socks_proxy() {
    let machine = Machine::new();
    let proxy = machine.hub.endpoint().replace("http", "socks5h");

    succeeded(
        machine.atelierd(&["download", REPOSITORY]).env("ALL_PROXY", proxy).output().unwrap(),
    );

    assert!(machine.hub.state().requests.iter().all(|request| request.is_proxied));
}
