/** Chinese templates for the messages in `node/health/src/text/workers.rs`. */

export const workers: Record<string, string> = {
  // Ephemeral workers.
  fleet_unusable: "{count} 个工作节点在线，但无法接受任务",
  fleet_nearly_full: "已有 {count} 个工作节点加入，上限为 {limit}",
  fix_fleet_nearly_full:
    "请为每个工作节点配备更多 GPU；如果许多已离线，请调低 members.ephemeral_ttl_s",
  worker_named: "节点 {node}（{host}）",
  workers_unfit: "{count} 个工作节点的引擎无法启动",
  worker_fault: "节点 {node}（{host}）：{reason}",
  fix_workers_unfit:
    "请检查它们的 GPU、驱动和启动参数，或改租其他机器；所有引擎都无法启动时，工作节点会退出",
  workers_loading: "{count} 个工作节点正在加载模型",
  fix_workers_loading: "请等待；如果耗时过长，请检查它们的日志、网络和磁盘",
  workers_restarting: "{count} 个工作节点的引擎反复重启",
  worker_restarts: "节点 {node}（{host}），{restarts} 次",
  fix_workers_restarting: "它们的日志中有各引擎最后的输出；如果持续发生，请更换机器",
  workers_hot: "{count} 个工作节点的 GPU 过热",
  worker_temperature: "节点 {node}（{host}）为 {celsius} °C",
  fix_workers_hot: "请检查散热或更换机器；`atelier member drain ID` 可卸去负载",
  workers_out_of_rotation: "{count} 个工作节点已退出轮换",
  fix_workers_out_of_rotation:
    "`atelier region status` 会指出触发的规则，错误见它们的日志；它们会自行恢复",
  workers_outdated: "{count} 个工作节点的版本低于 {version}",
  worker_version: "节点 {node}（{host}）为 {version}",
  fix_workers_outdated: "请用最新版本的工作节点替换它们",
  workers_detached: "{count} 个工作节点未连接任何节点",
  fix_workers_detached:
    "如果机器仍在运行，请检查它们到各节点 gRPC 端口的网络；否则它们会在 members.ephemeral_ttl_s 之后被移除",
  workers_with_cluster_token: "{count} 个工作节点持有集群令牌",
  fix_use_worker_token:
    "该令牌拥有全部权限；在不属于你的机器上，请使用 `atelier worker token NAME` 和 `atelierd worker TOKEN`",
  workers_with_key: "{count} 个工作节点在使用它",
  fix_replace_worker_key:
    "请用 `atelier worker token NAME` 生成的令牌启动新的工作节点，然后运行 `atelier key revoke {name}`",
  more_omitted: "另有 {count} 个",

  // Mistyped regions.
  region_names_similar: "区域 {region} 与 {other} 的名称几乎相同",
  fix_region_name:
    "如果是拼写错误，请用 `atelier member label ID region=NAME`、`atelier region set-primary NAME` 或工作节点的 `--region` 更正",
  fix_primary_name:
    "`atelier region status` 会列出各区域；请用 `atelier region set-primary NAME` 选择一个，或在该区域启动工作节点",
  configured_primary_unknown: "primary_region 为 {region}，但该区域没有节点，因此没有主区域",
  fix_configured_primary:
    "请启动该区域的节点；如果是拼写错误，请运行 `atelier region set-primary NAME`",
  workers_in_other_regions: "{count} 个工作节点位于没有常驻节点的区域（{regions}）",
  fix_worker_region: "主区域之外的工作节点属于备用；如果名称有误，请用正确的 `--region` 重启它们",
  check_pool: "服务器池",
  pool_size: "{pool}：{slots} 个就绪槽位，{running} 个任务运行中，{waiting} 个等待中",
  pool_has_no_worker: "没有就绪的工作节点",
  fix_start_pool_worker:
    "请检查自动扩缩容程序，或启动工作节点：`atelierd worker TOKEN --upstream URL --protocol {protocol} --serves {pool}`",
  pool_servers_unfit: "{count} 个工作节点的服务器不可用",
  fix_pool_servers:
    "请启动或修复这些服务器，并检查工作节点的 engine.upstream 和 engine.protocol；它们会自动恢复",
  pool_models_differ: "{pool} 的服务器上有 {count} 个不同的模型",
  fix_pool_models:
    "任务可能分配给其中任何一台；请在每台服务器上以相同名称加载同一模型，或每个模型使用一个池",
  comfy_pool_unknown: "comfy.pool 为 {pool}，但没有同名的 ComfyUI 池",
  fix_comfy_pool:
    "`atelier pool list` 会列出各个池；请用 `atelier config set comfy.pool=NAME` 选择一个，或为该池启动工作节点",
};
