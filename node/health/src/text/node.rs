//! The messages of the checks that each node runs on itself.

use super::cluster::counted;

message_catalog! {
    // The names of checks. Clients match on their English text.
    pub check_raft() = "raft";
    pub check_connection(node) = "to node {node}";
    pub check_responds() = "answers";
    pub check_timing() = "timing";
    pub check_configuration() = "configuration";
    pub check_fsync() = "fsync";
    pub check_disk() = "disk";
    pub check_certificate() = "certificate";
    pub check_storage() = "storage";
    pub check_backup() = "backup";
    pub check_archive() = "archive";
    pub check_erasures() = "erasures";
    pub check_webhooks() = "webhooks";
    pub check_engine() = "engine";
    pub check_device() = "device";
    pub check_self_test() = "self-test";
    pub check_model() = "model";
    pub check_model_variant() = "model variant";
    pub check_model_version() = "model version";
    pub check_model_storage() = "model storage";
    pub check_rollout() = "rollout";

    // Raft. Released clients match on the start of `raft_stopped`.
    pub raft_leader(lag) = "leader, {lag} entries to apply";
    pub raft_follower(leader, lag) = "follows node {leader}, {lag} entries to apply";
    pub raft_no_leader() = "no leader is known";
    pub raft_no_quorum() = "leader, but a majority of the voters does not respond";
    pub raft_stopped(reason) = "takes no part any more: {reason}";
    pub fix_quorum() =
        "check that the other voters are running, and that the network lets this node reach them";
    pub fix_raft_stopped() =
        "follow the remedy in the message; if it has none, repair the disk and restart the node";
    pub check_membership() = "membership";
    pub joint_configuration(old, new) =
        "a change of the voters from {old} to {new} is unfinished, so each write needs a majority \
         of both";
    pub fix_joint_configuration() =
        "start enough voters of both sets, and the leader finishes the change; a leader of 0.4 or \
         older must be upgraded first";
    pub check_clone() = "clone";
    pub clone_started(place) = "a copy of this node's data directory was started at {place}";
    pub fix_clone() =
        "the copy has retired; delete its data directory. Never start a clone or a snapshot of a \
         node's machine: it can lose acknowledged jobs";
    pub founding_delayed(reason) = "{reason}";
    pub fix_founding_delayed() = "start those nodes, or restore this node's data directory";

    // The configuration that all nodes share.
    pub round_trip_too_long(node, round_trip_ms, timeout_ms) =
        "the round trip to node {node} takes {round_trip_ms} ms, and heartbeats time out after \
         {timeout_ms} ms";
    pub round_trip_prevents_leader(node, round_trip_ms) =
        "no leader lasts, because the round trip to node {node} takes {round_trip_ms} ms";
    pub fix_raft_timing(heartbeat_ms, election_ms_min, election_ms_max, lease_ms) =
        "on every node, set raft.heartbeat_ms = {heartbeat_ms}, raft.election_ms_min = \
         {election_ms_min}, raft.election_ms_max = {election_ms_max} and jobs.lease_ms to at \
         least {lease_ms}; then restart the nodes one at a time";
    pub config_differs(key, value, other_value, node) =
        "{key} is {value} here, but {other_value} on node {node}";
    pub fix_config_differs(key) =
        "give {key} the same value on every node, and restart the nodes that you change";

    // Connections to other nodes.
    pub peer_latency(round_trip_ms, skew_ms) =
        "round trip {round_trip_ms} ms, clock skew {skew_ms} ms";
    pub peer_clock_ignored() =
        "until this is fixed, the cluster uses the time of the majority of the voters";
    pub peer_unreachable(address, reason) = "{address}: {reason}";
    pub peer_address_invalid(reason) = "{reason}";
    pub peer_address_taken(newcomer, node) =
        "node {newcomer} now runs at the address of node {node}";
    pub peer_identity_wrong(address, found_node, found_cluster, node, cluster) =
        "{address} is node {found_node} of cluster \"{found_cluster}\", expected node {node} of \
         \"{cluster}\"";
    pub fix_clock() = "run a time service, such as chrony, on both machines";
    pub fix_unreachable() =
        "check that its process is running and that this machine can reach its gRPC port";
    pub peer_certificate_rejected(reason) =
        "the open connection works, but a new one would fail: {reason}";
    pub fix_peer_certificate() =
        "give every node a tls.ca with the CAs of all nodes' certificates, before any restarts";
    pub fix_cluster_token() =
        "give every node the same cluster_token, and restart the nodes that you change";
    pub fix_connection_dropped() =
        "it responded a moment ago: check whether it restarted or the network is unstable";
    pub fix_advertise() = "correct that node's listen.advertise";
    pub fix_wrong_process() =
        "check that DNS has the node's current IP address; correct listen.advertise, or start the \
         right node at that address";
    pub fix_rejoin() =
        "run `atelier deploy bundle URL | ssh root@HOST atelier deploy install --fresh`; without \
         bundles, start it with an empty data directory and --join, then run `atelier member replace`";
    pub fix_replace_member(node, newcomer) =
        "run `atelier member replace {node} --by {newcomer}`";
    pub fix_remove_member(node) = "run `atelier member remove {node}`";

    // The disk.
    pub fsync_latency(count, latency_ms) = "slowest of {count}: {latency_ms} ms";
    pub fsync_failed(path, reason) = "{path}: {reason}";
    pub disk_free(gib) = "{gib} GiB free";
    pub disk_unreadable(reason) = "free space is unknown: {reason}";
    pub check_image_store() = "image store";
    pub image_store_used(used_mb, limit_mb) = "{used_mb} of {limit_mb} MB used";
    pub fix_image_store_full() =
        "this node refuses new jobs: raise jobs.image_store_mb_max, shorten the retention of jobs, \
         or check that kept results reach the object storage";
    pub disk_at_reserve() =
        "this node stores no more images, because the rest of its disk is reserved for the log";
    pub path_hangs(path) = "{path} does not respond";
    pub fix_mount() = "check the disk or mount of that directory, and its server";
    pub fix_slow_disk() =
        "every write waits for fsync: use a faster disk, or one with less other load";
    pub fix_disk_error() =
        "check whether the disk is full, read-only or failing; see `dmesg`";
    pub folder_public(path) = "every user of this machine can read the prompts and images in {path}";
    pub fix_folder_mode(path) = "run `chmod o-rwx {path}`";
    pub fix_disk_space() =
        "free some space, or move the data directory; a node with a full disk stops participating";

    // Certificates.
    pub certificate_expires(setting, days) = "{setting} expires in {}", counted(&days, "day");
    pub certificate_expired(setting) = "{setting} has expired";
    pub certificate_reload_failed(reason) = "the changed files were not loaded: {reason}";
    pub certificate_rejected(reason) = "other nodes reject it: {reason}";
    pub fix_renew_certificate() =
        "replace the file with a new certificate; the node reloads it within seconds";
    pub fix_certificate_files() =
        "correct the files; until then the node uses the previous certificates";

    // Kept results.
    pub archive_current() = "no kept job awaits its copy to object storage";
    pub archive_backlog(count, minutes) =
        "kept jobs that await their copy to object storage: {count}; the oldest succeeded {minutes} min ago";
    pub archive_attempt_failed(reason) = "the last attempt failed: {reason}";
    pub archive_at_limit() = "new jobs to be kept are rejected (archive.backlog_max)";
    pub fix_archive() =
        "repair the object storage, or start the nodes that hold the images; copying resumes \
         by itself. Release a job whose image is lost with `atelier job keep --undo ID`";
    pub archive_needs_level(level, needed) =
        "at feature level {level} only nodes of the previous version copy them; this one needs {needed}";
    pub fix_archive_level() =
        "upgrade or remove the remaining members; no job is purged while it awaits its copy";
    pub fix_archive_storage() = "set storage.url on every node, and restart them in turn";
    pub marker_missing(storage) =
        "{storage} lacks this cluster's marker, so it is unmounted, was emptied or is another one; \
         backups, kept results and erasures wait";
    pub fix_marker_in_directory(path) =
        "mount it; the node needs no restart. Only if its contents are gone for good, accept it by \
         creating the empty file {path}";
    pub fix_marker_in_bucket(url) =
        "check storage.endpoint. Only if the bucket's contents are gone for good, accept it by \
         uploading an empty object as {url}";
    pub erasure_waits(count, minutes, nodes) =
        "erasures in progress: {count}; the oldest began {minutes} min ago, and waits for these nodes: {nodes}";
    pub fix_erasure() =
        "start or remove these nodes; the log of one that runs gives the cause, such as a bucket that \
         refuses deletions";
    pub webhooks_current() = "no webhook awaits delivery";
    pub webhook_backlog(count, minutes) =
        "webhooks that await delivery: {count}; the oldest has been due for {minutes} min";
    pub webhook_attempt_failed(job, origin, reason) =
        "the last attempt for job {job} at {origin} failed: {reason}";
    pub fix_webhooks() =
        "repair the receiver, and check that webhooks.allow lists it; attempts continue for 24 hours";

    // Backups.
    pub backup_none(directory) = "none yet in {directory}";
    pub backup_minutes_old(directory, minutes) =
        "the newest in {directory} was made {minutes} min ago";
    pub backup_hours_old(directory, hours) =
        "the newest in {directory} was made {hours} h ago";
    pub backup_days_old(directory, days) =
        "the newest in {directory} was made {} ago", counted(&days, "day");
    pub backup_attempt_failed(reason) = "the last attempt failed: {reason}";
    pub backup_incomplete(count) = "it lacks {count} of its images";
    pub backup_lacks_model_files(count) = "it lacks {count} of its model files";
    pub backup_prune_failed(directory, reason) =
        "old backups in {directory} cannot be deleted: {reason}";
    pub backup_of_other_cluster(place, index, images) =
        "another cluster with this name has backups; its newest is {place} (log entry {index}, \
         images: {images})";
    pub backup_versions_kept(directory) =
        "{directory} keeps deleted backups as old versions, and no lifecycle rule expires them";
    pub fix_backup_prune() =
        "allow this node to delete backups, then run `atelier cluster backup`; until then they \
         take more and more space";
    pub fix_backup_other_cluster(place) =
        "if these nodes lost their disks: stop them, empty their data directories, and run \
         `atelierd restore --config FILE --from {place}` on one; otherwise move those backups \
         elsewhere";
    pub fix_backup_versions() =
        "add a lifecycle rule that expires noncurrent versions, or allow this key to read it";
    pub fix_backup_storage() =
        "check the bucket's endpoint, credentials and free space; the node retries by itself, and \
         `atelier cluster backup` retries now";
    pub fix_backup_directory() =
        "check that the directory is mounted, writable and has free space; `atelier cluster \
         backup` retries now";
    pub fix_backup_images() =
        "no node supplied them at the time: resolve any other finding about nodes, models or stored \
         data, then run `atelier cluster backup`";

    // Engines. `atelier demo` reads the last two integers of `engine_loading`.
    pub engine_none() = "none; this node only votes";
    pub engine_ready(class) = "ready: {class}";
    pub engine_starting() = "starting, or restarting after a crash";
    pub engine_loading(bytes, total) = "loading its model, {bytes} of {total} bytes";
    pub engine_unfit(reason) = "unfit: {reason}";
    pub engines_affected(count, total) = "engines in this state: {count}/{total}";
    pub fix_engine_starting() =
        "if this persists, the engine keeps crashing: its errors are in the node's log";
    pub fix_engine_loading() = "wait; large models take minutes";
    pub fix_engine_unfit() =
        "see the engine's errors in the node's log, and check that the model directory is \
         complete, or that the server at engine.upstream runs and accepts this node's key and model";
    pub served_model_differs(own, served, reference) =
        "its upstream has the model {own}, but {served} stands for {reference}; this \
         worker gets no embedding requests";
    pub fix_served_model() =
        "load the same model with the same name and pooling on each server, or give this worker \
         another engine.serves, or remove the members with the outdated model";
    pub device_gpu(kinds) = "{kinds}";
    pub device_cpu(kinds) = "CPU: {kinds}";
    pub device_gpus_unused(count) = "CPU, although this machine has GPUs ({count})";
    pub workers_on_cpu(count) = "workers that compute on the CPU beside a GPU: {count}";
    pub gpu_needs_cuda_build() = "this build of atelierd has no CUDA support";
    pub gpu_driver_unusable() = "the NVIDIA driver is missing, too old or not working";
    pub gpu_too_old() = "the GPU is too old";
    pub gpu_libraries_unusable() = "no suitable CUDA libraries were found";
    pub gpu_failed() = "the GPU could not be started";
    pub fix_use_gpu() =
        "correct the cause, which is also in the log, and restart atelierd, or choose the CPU \
         with `--backend cpu`";
    pub fix_reported_by(node, remedy) = "node {node} reports: {remedy}";

    // The engine's self-test.
    pub self_test_suspect() = "the engine may generate wrong images or noise";
    pub workers_self_test_suspect(count) =
        "workers that may generate wrong images or noise: {count}";
    pub self_test_direction(percent) =
        "a denoising step does not point back to the test image (agreement {percent} %)";
    pub self_test_round_trip(db) = "the VAE does not return the test image (PSNR {db} dB)";
    pub fix_self_test_transformer() =
        "the transformer's file is probably damaged or wrongly converted, or the VAE belongs to \
         another model; check the files that `atelierd plan` lists";
    pub fix_self_test_vae() =
        "the VAE's file is probably damaged or wrongly converted; use Z-Image's ae.safetensors";
    pub fix_self_test_model() =
        "the weights are probably untrained or wrongly converted, or the device computes wrongly; \
         check the files that `atelierd plan` lists, and compare with `--backend cpu`";
    pub fix_self_test_uncertain() = "if the images look right, ignore this warning";

    // The model's files.
    pub model_loaded(model) = "{model}";
    pub model_unchanged(model, count) =
        "{model}, its {count} files are unchanged since loading";
    pub model_hashing(model, path, bytes, total) =
        "{model}, hashing {path} and other modified files: {bytes} of {total} bytes";
    pub model_differs(model) = "the files of {model} differ from those that were loaded";
    pub model_unreadable(model, reason) =
        "{model} was loaded, but its files cannot be read: {reason}";
    pub file_changed(path) = "{path} changed";
    pub file_unreadable(path) = "{path} cannot be read";
    pub file_missing(path) = "{path} is missing";
    pub more_files(count) = "and {count} more";
    pub fix_check_later() = "check again in a minute";
    pub fix_model_files() =
        "the engine still uses what it loaded, and cannot restart with other files: restore them, \
         or to change the model, run `atelier model add` and `atelier model rollout`";
    pub fix_stored_model_files() =
        "the engine still uses what it loaded; restart the node, which fetches damaged files \
         again from its peers";

    // Model versions.
    pub version_pinned(name, model) = "{name} ({model}) is active and pinned";
    pub version_not_adopted(model) =
        "{model} is active, and follows the majority of the nodes; `atelier model adopt NAME` \
         pins it";
    pub versions_mixed() =
        "models.allow_mixed is set, so the nodes may serve different versions";
    pub version_mismatch(loaded, active) =
        "this node gets no jobs: it has loaded {loaded}, but {active} is active";
    pub file_differs(path) = "{path} differs";
    pub version_not_stored(version, reason) = "cannot store {version}: {reason}";
    pub variant_guessed(model, variant) =
        "{model} runs as the variant {variant}, which is a guess; a wrong one gives poor images";
    pub fix_variant() =
        "run `atelier model add NAME SOURCE --variant turbo|base`, with a new name and a rollout if \
         the variant changes, or set engine.variant on every node of an unpinned model; De-Turbo \
         needs base";
    pub fix_version_mismatch() =
        "run `atelier model adopt NAME`, and this node fetches the active version; or give it the \
         same files as the others and restart it";
    pub fix_version_pinned() =
        "wait while the node fetches and loads the active version; `atelier model status` shows \
         the progress";
    pub fix_model_disk() =
        "free disk space on this node, or remove a version with `atelier model remove`; the node \
         keeps trying";
    pub fix_model_source() =
        "start a node that has the files, check that the object storage has them, or upload them \
         again with `atelier model add`; the node keeps trying";

    // Rollouts.
    pub rollout_fetching(version) = "the nodes are fetching {version}";
    pub rollout_probing(version) = "the canary is generating the probe images for {version}";
    pub rollout_canary(version, share) =
        "the canary serves {share}% of the jobs with {version}";
    pub rollout_awaits_promotion(version) =
        "{version} is on the canary until `atelier model promote`";
    pub rollout_switching(version) = "the nodes are switching to {version}";
    pub rollout_paused(version) =
        "the rollout of {version} is paused, because only one worker serves the stable version";
    pub rollout_overdue(minutes) =
        "this phase is late, and the rollout is rolled back in {minutes} min";
    pub fix_rollout_paused() = "start or resume a second worker, or run `atelier model rollback`";
    pub fix_rollout_overdue() =
        "`atelier model status` shows what it waits for; models.phase_timeout_s sets the deadline";
    pub rollout_was_rolled_back(version) = "the rollout of {version} was rolled back";
    pub rollback_requested() = "an operator requested it";
    pub rollback_disk_full() = "a node could not store it";
    pub rollback_load_failed() = "it did not load, or failed the self-test";
    pub rollback_probe_failed() = "a probe prompt failed";
    pub rollback_slower() = "it was much slower than the stable version";
    pub rollback_jobs_failed() = "jobs failed on it";
    pub rollback_canaries_lost() = "several canaries stopped responding";
    pub rollback_timed_out() = "a phase passed its deadline";
    pub rollback_detail(detail) = "{detail}";
    pub fix_rollback() =
        "the stable version is still active; fix the cause, then run `atelier model rollout NAME` \
         again";

    // The copies of stored files and images.
    pub check_copies() = "copies";
    pub copies_sufficient() = "every file and image has enough copies";
    pub copies_missing(item) = "no responding member has {item}";
    pub copies_too_few(item, copies, wanted) = "{item} has {copies} of {wanted} copies";
    pub copies_in_one_region(item) = "{item} is in one region only";
    pub copies_held_by(nodes) = "stored on: {nodes}";
    pub copies_of_jobs(missing, short) =
        "images and files of jobs: {missing} missing, {short} with too few copies or in one region";
    pub copies_not_counted(nodes) = "unresponsive nodes, which may have copies: {nodes}";
    pub copies_checked_ago(seconds) = "the leader checked all copies {seconds} s ago";
    pub copies_unchecked() = "the time ran out before all copies were checked";
    pub copies_need_upgrade(nodes) =
        "the copies cannot be counted, because these nodes run an older release: {nodes}";
    pub fix_copies_upgrade() = "finish the upgrade, then run `atelier doctor` again";
    pub fix_copies_unresponsive() =
        "start the unresponsive nodes; if one is lost for good, run `atelier member replace`";
    pub fix_copies_add_again() =
        "upload it again under the same name with `atelier model add`, `lora add` or `controlnet \
         add`, or remove it";
    pub fix_copies_lost() =
        "generate the missing images again with `atelier job retry ID`, or purge their jobs";
    pub fix_copies_repair() =
        "the cluster makes the copies by itself; if this lasts, check the free disk space and the \
         logs of the other members, in every region";
    pub fix_copies_unchecked() = "run `atelier doctor` again with a larger --timeout";
}
