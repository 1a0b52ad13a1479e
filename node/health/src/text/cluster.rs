//! The messages of the checks of a whole cluster.

message_catalog! {
    // The names of checks. Clients match on their English text.
    pub check_quorum() = "quorum";
    pub check_leader() = "leader";
    pub check_zones() = "zones";
    pub check_version() = "version";
    pub check_state() = "state";
    pub check_node_loss() = "node loss";
    pub check_region_loss() = "region loss";
    pub check_region() = "region";
    pub check_standby() = "standby";
    pub check_standby_model() = "standby model";
    pub check_drill() = "drill";
    pub check_worker() = "worker";
    pub check_workers() = "workers";
    pub check_queue() = "queue";
    pub check_fleet() = "fleet";
    pub check_served_model() = "served model";
    pub check_clock() = "clock";
    pub check_round_trip() = "round trip";
    pub check_access() = "access";
    pub check_encryption() = "encryption";
    pub check_keys() = "keys";

    // The quorum and the leader.
    pub voters_alive(alive, total, quorum, spare) =
        "{alive} of {total} voters alive, quorum {quorum}, {spare} more may fail";
    pub voters_participating(alive, total, quorum, spare, nodes) =
        "{alive} of {total} voters participate, quorum {quorum}, {spare} more may fail; running \
         but not participating: {}", named(&nodes);
    pub next_failure_stops() = "the next voter failure stops the cluster";
    pub fix_voters_down(nodes) = "start or replace {} (not responding)", named(&nodes);
    pub fix_voters_cut_off(nodes) =
        "check the network, cluster_token and certificates between the leader and {} (running, \
         but out of contact)", named(&nodes);
    pub fix_voters_idle(nodes) = "see the `raft` finding of {}", named(&nodes);
    pub fix_add_voters() = "add and promote members until there are three voters";
    pub fix_start_voters() = "start the voters that are down, or repair the network between them";
    pub fix_restart_intact(nodes) =
        "restart {} with the original data directory, if it is intact", named(&nodes);
    pub replace_needs_quorum(quorum) = "`atelier member replace` needs a quorum of {quorum}";
    pub fix_recover() = "if a majority is permanently lost: {RECOVER}";
    pub fix_stop_and_recover() =
        "if a majority is permanently lost: stop the nodes that do not participate, then {RECOVER}";
    pub fix_quorum_first() =
        "see `quorum` above: a node can rejoin or be replaced only while there is a leader";
    pub leader_is(node) = "node {node} is the leader";
    pub leader_missing() = "no leader with a quorum";
    pub fix_see_quorum() = "see `quorum` above; an election normally takes about a second";
    pub cluster_unformed(addresses) = "the cluster has not formed yet: {addresses} {}",
        if addresses.contains(',') { "respond" } else { "responds" };
    pub initial_members_awaited(addresses) = "waiting for: {addresses}";
    pub initial_members_unknown() = "the other initial members are not running or not reachable";
    pub fix_start_at(addresses) = "start `atelierd` at {}", addresses.replace(", ", " and at ");
    pub fix_start_configured_peers() =
        "start the other nodes listed under `peers` in this node's configuration";
    pub lowest_id_forms() = "the node with the lowest id forms the cluster";

    // The failures that the layout survives.
    pub zone_has_majority(count, total, zone) =
        "{count} of {total} voters are in zone {zone}: losing that zone loses the quorum";
    pub fix_zones() = "spread the voters across more zones";
    pub survives_node_loss() = "survives the loss of any one node";
    pub node_loss_ends_quorum(nodes) =
        "does not survive the loss of {}: no quorum remains, so failover is manual", any_of(&nodes);
    pub node_loss_ends_engines(nodes) =
        "does not survive the loss of {}: no engine remains", any_of(&nodes);
    pub survives_region_loss(region, votes, total, slots) =
        "survives the loss of region {region}: {votes} of {total} votes and {} remain",
        counted(&slots, "slot");
    pub region_loss_ends_quorum(region, votes, total, slots) =
        "does not survive the loss of region {region}: {votes} of {total} votes and {} remain, so \
         failover is manual", counted(&slots, "slot");
    pub region_loss_ends_engines(region, votes, total) =
        "does not survive the loss of region {region}: {votes} of {total} votes and 0 slots remain";
    pub assumes_all_up() = "this assumes that every member is up";
    pub fix_add_witness() =
        "give each region one vote and add a witness at a third site; until then, after such a \
         loss, follow \"Without a third host\" in docs/guides/two-machines.md";
    pub fix_add_engine() = "run an engine in a second region";

    // Regions, workers and drills.
    pub primary_active(region) = "region {region} is primary and active";
    pub standby_active(region) = "standby region {region} is active";
    pub primary_has_no_members(region) = "the primary, {region}, has no members";
    pub failback_is_manual(region) = "`atelier region failback` returns to the primary, {region}";
    pub failback_after(seconds, region) =
        "after {seconds} s of health the cluster fails back to the primary, {region}";
    pub fix_failback(region) = "{region} is healthy: `atelier region failback` returns to it now";
    pub fix_restore_primary(region) =
        "restore the nodes of {region}; if it is lost for good, choose another region with \
         `atelier region set-primary NAME`";
    pub standby_capacity(percent) = "the standby has {percent} % of the primary's ready slots";
    pub fix_standby_capacity(percent) =
        "start, resume or add standby workers until it has {percent} %; `atelier region status` \
         shows the slots";
    pub standby_model_differs(region, models, expected) =
        "{region} has {models}, but the primary has {expected}";
    pub fix_standby_model() =
        "give the standby the primary's version: `atelier model status` shows the difference, and \
         after `atelier model adopt NAME` its nodes fetch the active one";
    pub drill_never_run() = "no drill was ever run";
    pub drill_passed(days, target, rto_s) =
        "last drill {}: {target}, passed, RTO {rto_s} s", days_ago(&days);
    pub drill_failed(days, target, rto_s) =
        "last drill {}: {target}, failed, RTO {rto_s} s", days_ago(&days);
    pub fix_failed_drill() = "correct what its report shows";
    pub fix_run_drill(region) = "run `atelier drill region {region} --report drill.html`";
    pub node_without_region() =
        "it has no region, so it takes no part in failover or in copies across regions";
    pub fix_label_region(node) = "run `atelier member label {node} region=NAME`";
    pub worker_unresponsive() = "out of rotation: it failed the health checks";
    pub worker_breaker_open() = "out of rotation: its circuit breaker is open";
    pub worker_responds_slowly() = "out of rotation: it is slow to accept requests";
    pub worker_slow() =
        "several times slower than the others of its class; it gets jobs only when they are busy";
    pub fix_worker_unresponsive() = "start the node, or repair its network; it returns by itself";
    pub fix_worker_breaker_open() =
        "its log, and `atelier job show` for a waiting job, say why its attempts fail; it returns \
         when its probes succeed";
    pub fix_worker_responds_slowly() =
        "check its disk, its CPU load and its network to the leader; it returns by itself";
    pub fix_worker_slow() = "check its GPU for throttling and for other processes";

    // What the nodes must have in common.
    pub none_loaded() = "none loaded";
    pub same_on_all_nodes(value) = "{value} on all nodes";
    pub nodes_differ(count, values) = "{count} different ones: {values}";
    pub fix_finish_upgrade() =
        "finish the upgrade: restart the remaining nodes with the newest version";
    pub states_differ() = "nodes have different states at the same log index";
    pub cluster_ids_differ(nodes) = "these nodes are in different clusters, by their ids: {nodes}";
    pub fix_cluster_ids() =
        "one was probably founded on an empty disk: stop its nodes, and keep all data directories. \
         If the other has no quorum, run `atelier cluster recover` there; then add the stopped \
         nodes with `atelier deploy bundle URL | ssh root@HOST atelier deploy install --fresh`";
    pub fix_states_differ() =
        "keep all data directories; `atelier cluster verify` shows which node differs";
    pub skew_from_majority(skew_ms) = "{skew_ms} ms relative to most nodes";
    pub skew_from_observer(skew_ms) = "{skew_ms} ms relative to this machine";
    pub skew_of_observer(skew_ms) = "this machine: {skew_ms} ms relative to most nodes";
    pub fix_wrong_clock() = "correct its clock, and run a time service there, such as chrony";

    // Models.
    pub model_files_differ() =
        "nodes have different files under one model name (NAME@DIGEST of the files)";
    pub model_on_nodes(model, nodes) = "{model} on {nodes}";
    pub mixed_models_permitted() = "models.allow_mixed permits different versions";
    pub node_differs_in(node, files) = "node {node} differs in {files}";
    pub node_gets_no_jobs(node, loaded, active) =
        "node {node} gets no jobs: it has {loaded}, but the active model is {active}";
    pub rollout_under_way(number, from, to) = "rollout {number} from {from} to {to} is in progress";
    pub fix_same_model() =
        "configure the same model on every node, unless the difference is intended";
    pub fix_same_files() =
        "compare the model files on these nodes (for example with `sha256sum`), make them \
         identical, then restart the nodes whose files changed";
    pub fix_excluded_nodes() =
        "give these nodes the active version's files and restart them; or run `atelier model \
         adopt NAME`, after which they fetch it; or set models.allow_mixed";
    pub fix_await_fetch() = "`atelier model status` shows their progress";
    pub served_model_ready(model, slots) = "{model} is served; slots: {slots}";
    pub served_in_one_region(model, region, slots) =
        "{model} is lost with region {region}; slots: {slots}";
    pub served_by_no_node(model) = "{model} has no ready node";
    pub fix_serve_elsewhere() = "run a worker for it in another region";
    pub fix_serve_model() =
        "start or resume a node that serves it, and check its `engine.upstream`";

    // The queue and the fleet.
    pub paused_since(time, who, why) =
        "paused since {time}{}{}", prefixed(" by ", &who), prefixed(": ", &why);
    pub paused_long_ago() = "paused; the change is no longer in the settings history";
    pub fix_resume_queue() = "no jobs are assigned until you run `atelier queue resume`";
    pub queue_nearly_full(queued, limit) = "nearly full: {queued} of {limit} jobs";
    pub fix_queue_nearly_full() = "add nodes with engines, or raise queue.jobs_max";
    pub all_drained() = "all workers are drained";
    pub fix_resume_member() = "no jobs are assigned until you run `atelier member resume ID`";
    pub fleet_awaited(jobs, needed) =
        "no worker is ready; waiting jobs: {jobs}, slots needed: {needed}";
    pub fleet_idle() = "no workers, and no job is waiting";
    pub fleet_size(up, leaving, slots, needed) =
        "ephemeral workers: {up} up, {leaving} leaving or unresponsive; slots: {slots} ready, \
         {needed} needed";
    pub fix_start_worker() =
        "check the autoscaler, or start a worker: `atelier worker token NAME`, then `atelierd \
         worker TOKEN`";

    // Reaching the members.
    pub client_round_trip(round_trip_ms) = "{round_trip_ms} ms from here";
    pub node_relayed(node) = "not reachable from here; examined through node {node}";
    pub node_not_relayed(node) =
        "up, but not examined: only node {node} reaches it, and is too old to relay its findings";
    pub unreachable_from_client(reason) = "{reason}";
    pub examination_timed_out(seconds) = "its checks did not finish within {seconds} s";
    pub other_node_responds(node) = "a different node, {node}, responds at its address";
    pub fix_round_trip() =
        "the node is distant or overloaded; `raft.heartbeat_ms` must exceed the round trip between \
         nodes";
    pub fix_relay(node) =
        "upgrade node {node}, or run `atelier doctor` where every member is reachable";
    pub fix_unreachable_from_client() =
        "check that the node is running and that its gRPC port is reachable from this machine";
    pub fix_endpoint() =
        "this is not a member's address: remove it from --endpoints, or start the node there";
    pub fix_advertise_on_both() = "correct `listen.advertise` on both nodes";

    // Backups and copies.
    pub backup_on_no_node() = "not configured on any node";
    pub backup_on_no_reachable_node(nodes) =
        "not configured on the reachable nodes; cannot check {}", named(&nodes);
    pub fix_enable_backups() =
        "to enable backups, set `storage.url` or `backup.directory` on a node and restart it";
    pub copies_unreadable(reason) = "cannot check the copies: {reason}";

    // Access.
    pub anonymous_access(level) = "anonymous access is {level}";
    pub open_on_loopback() = "no API key is needed; loopback only";
    pub open_and_exposed(nodes) =
        "the API is unauthenticated: anyone who can reach {} has full control", named(&nodes);
    pub keys_unencrypted(nodes) = "API keys travel unencrypted to {}", named(&nodes);
    pub key_expires_at(name, time) = "key {name} expires at {time}";
    pub key_expired_at(name, time) = "key {name} expired at {time}";
    pub fix_close_cluster() =
        "unless the nodes have a cluster_token, run `openssl rand -hex 32`, and restart every node \
         with its output as cluster_token (a node without an id then needs `--node 1` too); then run \
         `export ATELIER_API_KEY=$(atelier key create admin --role admin)`, store that key, give \
         each client its own, and run `atelier auth anonymous none --yes`";
    pub fix_tls() =
        "set `tls.certificate` and `tls.key` on the nodes; see docs/guides/certificates.md";
    pub fix_replace_key(name) = "create a replacement, then run `atelier key revoke {name}`";
}

const RECOVER: &str = "on the survivor with the most up-to-date log, stop `atelierd` and run \
     `atelier cluster recover --config FILE --majority-is-lost` with its configuration file";

fn named(nodes: &str) -> String {
    format!("{} {nodes}", if nodes.contains(',') { "nodes" } else { "node" })
}

fn any_of(nodes: &str) -> String {
    format!("{}{}", if nodes.contains(',') { "any of " } else { "" }, named(nodes))
}

pub(super) fn counted(count: &str, noun: &str) -> String {
    format!("{count} {noun}{}", if count == "1" { "" } else { "s" })
}

fn days_ago(days: &str) -> String {
    if days == "0" { "less than a day ago".to_owned() } else { counted(days, "day") + " ago" }
}

fn prefixed(prefix: &str, text: &str) -> String {
    if text.is_empty() { String::new() } else { format!("{prefix}{text}") }
}
