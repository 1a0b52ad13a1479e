/** Chinese for the codes in `node/health/src/text/cluster.rs`. */

const recover =
  "在日志最新的幸存节点上停止 `atelierd`，并用其配置文件运行 `atelier cluster recover --config FILE --majority-is-lost`";

export const cluster: Record<string, string> = {
  // The names of checks.
  check_quorum: "法定人数",
  check_leader: "领导者",
  check_zones: "可用区",
  check_version: "版本",
  check_state: "状态",
  check_node_loss: "节点故障",
  check_region_loss: "区域故障",
  check_region: "区域",
  check_standby: "备用区域",
  check_standby_model: "备用区域的模型",
  check_drill: "演练",
  check_worker: "工作节点",
  check_workers: "所有工作节点",
  check_queue: "队列",
  check_fleet: "临时工作节点",
  check_served_model: "上游模型",
  check_clock: "时钟",
  check_round_trip: "往返时间",
  check_access: "访问控制",
  check_encryption: "加密",
  check_keys: "密钥",

  // The quorum and the leader.
  voters_alive: "{total} 个投票成员中 {alive} 个在线，法定人数为 {quorum}，还可容忍 {spare} 个故障",
  voters_participating:
    "{total} 个投票成员中 {alive} 个参与共识，法定人数为 {quorum}，还可容忍 {spare} 个故障；节点 {nodes} 在运行但不参与",
  next_failure_stops: "再有一个投票成员故障，集群就会停止",
  fix_voters_down: "请启动或替换没有响应的节点 {nodes}",
  fix_voters_cut_off:
    "节点 {nodes} 在运行但已失联：请检查其与领导者之间的网络、cluster_token 和证书",
  fix_voters_idle: "请查看节点 {nodes} 的“Raft 共识”一项",
  fix_add_voters: "请添加并提升成员，直到有三个投票成员",
  fix_start_voters: "请启动已停止的投票成员，或修复它们之间的网络",
  fix_restart_intact: "若原数据目录完好，请用它重启节点 {nodes}",
  replace_needs_quorum: "`atelier member replace` 需要 {quorum} 个投票成员同意",
  fix_recover: `若多数成员已永久丢失：请${recover}`,
  fix_stop_and_recover: `若多数成员已永久丢失：请先停止不参与共识的节点，再${recover}`,
  fix_quorum_first: "请先处理“法定人数”一项：只有存在领导者时，节点才能重新加入或被替换",
  leader_is: "节点 {node} 是领导者",
  leader_missing: "没有获得多数支持的领导者",
  fix_see_quorum: "请查看“法定人数”一项；选举通常需要约一秒",
  cluster_unformed: "集群尚未组建，有响应的是 {addresses}",
  initial_members_awaited: "正在等待 {addresses}",
  initial_members_unknown: "其他初始成员未运行或无法访问",
  fix_start_at: "请在 {addresses} 启动 `atelierd`",
  fix_start_configured_peers: "请启动本节点配置中 `peers` 列出的其他节点",
  lowest_id_forms: "集群由编号最小的节点组建",

  // The failures that the layout survives.
  zone_has_majority: "{total} 个投票成员中 {count} 个位于可用区 {zone}：失去它就会失去法定人数",
  fix_zones: "请把投票成员分散到更多可用区",
  survives_node_loss: "可承受任意一个节点的故障",
  node_loss_ends_quorum: "无法承受节点 {nodes} 中任一个的故障：法定人数不足，须手动切换",
  node_loss_ends_engines: "无法承受节点 {nodes} 的故障：没有剩余的引擎",
  survives_region_loss: "可承受区域 {region} 的故障：{total} 票中剩 {votes} 票，剩 {slots} 个槽位",
  region_loss_ends_quorum:
    "无法承受区域 {region} 的故障：{total} 票中剩 {votes} 票，剩 {slots} 个槽位，须手动切换",
  region_loss_ends_engines: "无法承受区域 {region} 的故障：{total} 票中剩 {votes} 票，没有剩余槽位",
  assumes_all_up: "此结论假定所有成员都在线",
  fix_add_witness:
    "请让每个区域各有一票，并在第三个站点添加见证节点；在此之前，发生此类故障后请按 docs/guides/two-machines.zh.md 的“没有第三台主机时”一节处理",
  fix_add_engine: "请在第二个区域运行引擎",

  // Regions, workers and drills.
  primary_active: "主区域 {region} 正在服务",
  standby_active: "备用区域 {region} 正在服务",
  primary_has_no_members: "主区域 {region} 没有成员",
  failback_is_manual: "运行 `atelier region failback` 可切回主区域 {region}",
  failback_after: "主区域 {region} 持续健康 {seconds} 秒后自动切回",
  fix_failback: "{region} 已恢复健康：运行 `atelier region failback` 可立即切回",
  fix_restore_primary:
    "请恢复 {region} 的节点；若已永久丢失，请用 `atelier region set-primary NAME` 另选区域",
  standby_capacity: "备用区域的就绪槽位是主区域的 {percent} %",
  fix_standby_capacity:
    "请启动、恢复或添加备用工作节点，直到达到 {percent} %；可用 `atelier region status` 查看槽位",
  standby_model_differs: "{region} 的模型是 {models}，而主区域的是 {expected}",
  fix_standby_model:
    "请让备用区域使用主区域的版本：`atelier model status` 会显示差异，运行 `atelier model adopt NAME` 后其节点会获取当前版本",
  drill_never_run: "尚未进行过演练",
  drill_passed: "上次演练在 {days} 天前：{target}，通过，恢复时间 {rto_s} 秒",
  drill_failed: "上次演练在 {days} 天前：{target}，未通过，恢复时间 {rto_s} 秒",
  fix_failed_drill: "请修正其报告指出的问题",
  fix_run_drill: "请运行 `atelier drill region {region} --report drill.html`",
  node_without_region: "未设置区域，因此不参与故障切换和跨区域复制",
  fix_label_region: "请运行 `atelier member label {node} region=NAME`",
  worker_unresponsive: "已退出调度：健康检查失败",
  worker_breaker_open: "已退出调度：熔断器已打开",
  worker_responds_slowly: "已退出调度：接受请求太慢",
  worker_slow: "比同类节点慢数倍，仅在其他节点繁忙时获得任务",
  fix_worker_unresponsive: "请启动该节点或修复其网络；它会自动恢复调度",
  fix_worker_breaker_open: "其日志会说明失败的原因；探测图片生成成功后它会恢复调度",
  fix_worker_responds_slowly: "请检查其磁盘、处理器负载和到领导者的网络；它会自动恢复调度",
  fix_worker_slow: "请检查其显卡是否降频或被其他进程占用",

  // What the nodes must have in common.
  none_loaded: "均未加载",
  same_on_all_nodes: "所有节点均为 {value}",
  nodes_differ: "共有 {count} 种：{values}",
  fix_finish_upgrade: "请完成升级：用最新版本重启其余节点",
  states_differ: "各节点在同一日志位置的状态不同",
  cluster_ids_differ: "从集群 ID 来看，这些节点属于不同的集群：{nodes}",
  fix_cluster_ids:
    "其中一个集群很可能是在空磁盘上新建的：请停止它的节点，并保留所有数据目录。如果另一个集群没有法定人数，请在那里运行 `atelier cluster recover`；然后用 `atelier deploy bundle URL | ssh root@HOST atelier deploy install --fresh` 添加已停止的节点",
  fix_states_differ: "请保留所有数据目录；`atelier cluster verify` 会显示哪个节点不同",
  skew_from_majority: "与多数节点相差 {skew_ms} 毫秒",
  skew_from_observer: "与本机相差 {skew_ms} 毫秒",
  skew_of_observer: "本机与多数节点相差 {skew_ms} 毫秒",
  fix_wrong_clock: "请校正其时钟，并在该机器上运行时间同步服务，例如 chrony",

  // Models.
  model_files_differ: "各节点上同名模型的文件不同（名称@文件摘要）",
  model_on_nodes: "节点 {nodes} 使用 {model}",
  mixed_models_permitted: "models.allow_mixed 允许使用不同版本",
  node_differs_in: "节点 {node} 的这些文件不同：{files}",
  node_gets_no_jobs: "节点 {node} 不会分到任务：它加载的是 {loaded}，而当前模型是 {active}",
  rollout_under_way: "从 {from} 到 {to} 的发布（编号 {number}）正在进行",
  fix_same_model: "除非有意如此，请在每个节点上配置相同的模型",
  fix_same_files:
    "请比较这些节点上的模型文件（例如用 `sha256sum`），使其一致，然后重启文件有变动的节点",
  fix_excluded_nodes:
    "请为这些节点换上当前版本的文件并重启；或运行 `atelier model adopt NAME` 让它们自动获取；或设置 models.allow_mixed",
  fix_await_fetch: "可用 `atelier model status` 查看它们的进度",
  served_model_ready: "{model} 正在提供服务，有 {slots} 个槽位",
  served_in_one_region: "{model} 的 {slots} 个槽位都在区域 {region}，会随该区域一起失去",
  served_by_no_node: "{model} 没有就绪的节点",
  fix_serve_elsewhere: "请在另一个区域为它运行工作节点",
  fix_serve_model: "请启动或恢复提供该模型的节点，并检查其 `engine.upstream`",

  // The queue and the fleet.
  paused_since: "自 {time} 起暂停（操作者：{who}，原因：{why}）",
  paused_long_ago: "已暂停；设置历史中已没有该更改",
  fix_resume_queue: "运行 `atelier queue resume` 之前不会派发任务",
  queue_nearly_full: "即将排满：{queued} 个任务在等待，上限 {limit}",
  fix_queue_nearly_full: "请添加带引擎的节点，或提高 queue.jobs_max",
  all_drained: "均已排空",
  fix_resume_member: "运行 `atelier member resume ID` 之前不会派发任务",
  fleet_awaited: "没有就绪的工作节点；{jobs} 个任务在等待，需要 {needed} 个槽位",
  fleet_idle: "没有工作节点，也没有任务在等待",
  fleet_size: "{up} 个在线，{leaving} 个正在退出或没有响应；{slots} 个槽位就绪，需要 {needed} 个",
  fix_start_worker:
    "请检查自动扩缩容程序，或启动工作节点：先运行 `atelier worker token NAME`，再运行 `atelierd worker TOKEN`",

  // Reaching the members.
  client_round_trip: "从本机往返 {round_trip_ms} 毫秒",
  node_relayed: "本机无法直接访问；已通过节点 {node} 检查",
  node_not_relayed: "在线但未检查：只有节点 {node} 能访问它，而该节点版本太旧，无法转发检查结果",
  unreachable_from_client: "无法访问：{reason}",
  examination_timed_out: "其自检未能在 {seconds} 秒内完成",
  other_node_responds: "在其地址响应的是另一个节点 {node}",
  fix_round_trip: "该节点距离较远或过载；`raft.heartbeat_ms` 必须大于节点之间的往返时间",
  fix_relay: "请升级节点 {node}，或在能访问所有成员的机器上运行 `atelier doctor`",
  fix_unreachable_from_client: "请检查该节点是否在运行，以及本机能否访问其 gRPC 端口",
  fix_endpoint: "这不是成员的地址：请将其从 --endpoints 中移除，或在该处启动节点",
  fix_advertise_on_both: "请更正这两个节点的 `listen.advertise`",

  // Backups and copies.
  backup_on_no_node: "所有节点均未配置",
  backup_on_no_reachable_node: "可访问的节点均未配置；无法检查节点 {nodes}",
  fix_enable_backups: "如需备份，请在一个节点上设置 `storage.url` 或 `backup.directory` 并重启",
  copies_unreadable: "无法检查副本：{reason}",

  // Access.
  anonymous_access: "匿名访问权限为 {level}",
  open_on_loopback: "无需 API 密钥；仅监听回环地址",
  open_and_exposed: "API 未启用认证：任何能访问节点 {nodes} 的人都有全部权限",
  keys_unencrypted: "发往节点 {nodes} 的 API 密钥未经加密",
  key_expires_at: "密钥 {name} 将于 {time} 过期",
  key_expired_at: "密钥 {name} 已于 {time} 过期",
  fix_close_cluster:
    "如果各节点还没有 cluster_token，请运行 `openssl rand -hex 32`，在每个节点上把 cluster_token 设为其输出并重启（没有 id 的节点还需要 `--node 1`）；然后运行 `export ATELIER_API_KEY=$(atelier key create admin --role admin)`，保存该密钥，为每个客户端分配密钥，再运行 `atelier auth anonymous none --yes`",
  fix_tls: "请在各节点上设置 `tls.certificate` 和 `tls.key`；参见 docs/guides/certificates.md",
  fix_replace_key: "请创建替代的密钥，然后运行 `atelier key revoke {name}`",
};
