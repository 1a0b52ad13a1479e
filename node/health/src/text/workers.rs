//! The messages about ephemeral workers, pools and the names of regions.

message_catalog! {
    // Ephemeral workers.
    pub fleet_unusable(count) = "workers that are up but cannot be given jobs: {count}";
    pub fleet_nearly_full(count, limit) = "{count} of at most {limit} workers have joined";
    pub fix_fleet_nearly_full() =
        "give each worker more GPUs; if many have vanished, lower members.ephemeral_ttl_s";
    pub worker_named(node, host) = "node {node} ({host})";
    pub workers_unfit(count) = "workers with an unfit engine: {count}";
    pub worker_fault(node, host, reason) = "node {node} ({host}): {reason}";
    pub fix_workers_unfit() =
        "check their GPU, driver and flags, or rent other machines; a worker exits when none of \
         its engines can start";
    pub workers_loading(count) = "workers that are loading their model: {count}";
    pub fix_workers_loading() =
        "wait; if it takes too long, check their logs, network and disk";
    pub workers_restarting(count) = "workers whose engines keep restarting: {count}";
    pub worker_restarts(node, host, restarts) = "node {node} ({host}), {restarts} times";
    pub fix_workers_restarting() =
        "their logs have the last output of each engine; replace the machines if it goes on";
    pub workers_hot(count) = "workers with a hot GPU: {count}";
    pub worker_temperature(node, host, celsius) = "node {node} ({host}) is at {celsius} °C";
    pub fix_workers_hot() =
        "check the cooling, or replace the machines; `atelier member drain ID` removes the load";
    pub workers_out_of_rotation(count) = "workers out of rotation: {count}";
    pub fix_workers_out_of_rotation() =
        "`atelier region status` names the rule, and their logs show the errors; they return by \
         themselves";
    pub workers_outdated(count, version) = "workers older than version {version}: {count}";
    pub worker_version(node, host, version) = "node {node} ({host}) has {version}";
    pub fix_workers_outdated() = "replace them with workers of the newest version";
    pub workers_detached(count) = "workers that are attached to no node: {count}";
    pub fix_workers_detached() =
        "if their machines still run, check their network to the nodes' gRPC ports; otherwise \
         they are removed after members.ephemeral_ttl_s";
    pub workers_with_cluster_token(count) = "workers that hold the cluster token: {count}";
    pub fix_use_worker_token() =
        "that token gives full access; on machines that are not yours, use `atelier worker token \
         NAME` and `atelierd worker TOKEN`";
    pub workers_with_key(count) = "workers that use it: {count}";
    pub fix_replace_worker_key(name) =
        "start new workers with a token from `atelier worker token NAME`, then run `atelier key \
         revoke {name}`";
    pub more_omitted(count) = "and {count} more";

    // Pools.
    pub check_pool() = "pool";
    pub pool_size(pool, slots, running, waiting) =
        "{pool}: {slots} ready slots, {running} running and {waiting} waiting jobs";
    pub pool_has_no_worker() = "no worker is ready";
    pub fix_start_pool_worker(pool, protocol) =
        "check the autoscaler, or start a worker: `atelierd worker TOKEN --upstream URL --protocol \
         {protocol} --serves {pool}`";
    pub pool_servers_unfit(count) = "workers whose server is unfit: {count}";
    pub fix_pool_servers() =
        "start or repair these servers, and check the workers' engine.upstream and \
         engine.protocol; they return by themselves";
    pub pool_models_differ(pool, count) = "the servers of {pool} have {count} different models";
    pub fix_pool_models() =
        "any of them may get a job; load the same model under the same name on each, or use a \
         pool for each model";
    pub comfy_pool_unknown(pool) = "comfy.pool is {pool}, but no ComfyUI pool has that name";
    pub fix_comfy_pool() =
        "`atelier pool list` shows the pools; choose one with `atelier config set \
         comfy.pool=NAME`, or start a worker for this one";

    // Mistyped regions.
    pub region_names_similar(region, other) =
        "regions {region} and {other} have nearly the same name";
    pub fix_region_name() =
        "if one is mistyped, correct it with `atelier member label ID region=NAME`, `atelier \
         region set-primary NAME` or a worker's `--region`";
    pub fix_primary_name() =
        "`atelier region status` lists the regions; choose one with `atelier region set-primary \
         NAME`, or start a worker in this one";
    pub configured_primary_unknown(region) =
        "primary_region is {region}, but no node is in that region, so none is primary";
    pub fix_configured_primary() =
        "start the nodes of that region; if it is mistyped, run `atelier region set-primary NAME`";
    pub workers_in_other_regions(count, regions) =
        "workers in regions without a permanent node ({regions}): {count}";
    pub fix_worker_region() =
        "workers outside the primary region are a standby; if the name is mistyped, restart them \
         with the right `--region`";
}
