/** Chinese for the codes in `node/health/src/text/node.rs`. */

export const findings: Record<string, string> = {
  // The names of checks.
  check_raft: "Raft 共识",
  check_connection: "到节点 {node} 的连接",
  check_responds: "响应",
  check_timing: "超时设置",
  check_configuration: "配置",
  check_fsync: "写盘（fsync）",
  check_disk: "磁盘空间",
  check_certificate: "证书",
  check_backup: "备份",
  check_storage: "存储",
  check_archive: "保留的结果",
  check_erasures: "彻底删除",
  check_webhooks: "Webhook 回调",
  check_engine: "引擎",
  check_device: "设备",
  check_self_test: "自检",
  check_model_variant: "模型类型",
  check_model: "模型",
  check_model_version: "模型版本",
  check_model_storage: "模型存储",
  check_rollout: "发布",

  // Raft.
  raft_leader: "是领导者，尚有 {lag} 个日志条目待应用",
  raft_follower: "跟随节点 {leader}，尚有 {lag} 个日志条目待应用",
  raft_no_leader: "没有领导者",
  raft_no_quorum: "是领导者，但多数投票成员没有响应",
  raft_stopped: "已不再参与共识：{reason}",
  fix_quorum: "请检查其他投票成员是否在运行，以及本节点能否通过网络访问它们",
  fix_raft_stopped: "请按消息中的办法处理；若未说明，请修复磁盘并重启该节点",
  check_membership: "成员",
  joint_configuration: "投票成员从 {old} 到 {new} 的变更尚未完成，因此每次写入都需要两组各自的多数",
  fix_joint_configuration:
    "请在两组中都启动足够的投票成员，领导者随后会完成变更；0.4 或更早版本的领导者须先升级",
  check_clone: "克隆",
  clone_started: "本节点数据目录的一个副本曾在 {place} 启动",
  fix_clone:
    "该副本已停用，请删除它的数据目录。切勿启动节点机器的克隆或快照：这可能丢失已确认的任务",
  founding_delayed: "数据目录为空，本节点暂不创建新集群（{reason}）",
  fix_founding_delayed: "请启动这些节点，或恢复本节点的数据目录",

  // Connections to other nodes.
  round_trip_too_long:
    "到节点 {node} 的往返需要 {round_trip_ms} 毫秒，而心跳在 {timeout_ms} 毫秒后超时",
  round_trip_prevents_leader: "到节点 {node} 的往返需要 {round_trip_ms} 毫秒，领导者无法维持",
  fix_raft_timing:
    "请在每个节点上设置 raft.heartbeat_ms = {heartbeat_ms}、raft.election_ms_min = {election_ms_min}、raft.election_ms_max = {election_ms_max}，并将 jobs.lease_ms 设为至少 {lease_ms}，然后逐个重启节点",
  config_differs: "{key} 在本节点为 {value}，但在节点 {node} 为 {other_value}",
  fix_config_differs: "请在所有节点上为 {key} 设置相同的值，并重启修改过的节点",
  peer_latency: "往返 {round_trip_ms} 毫秒，时钟相差 {skew_ms} 毫秒",
  peer_clock_ignored: "修复之前以多数投票成员的时钟为准",
  peer_unreachable: "无法访问 {address}：{reason}",
  peer_address_invalid: "地址无效：{reason}",
  peer_address_taken: "节点 {newcomer} 现在运行于节点 {node} 的地址",
  peer_identity_wrong:
    "{address} 是集群“{found_cluster}”的节点 {found_node}，应为集群“{cluster}”的节点 {node}",
  fix_clock: "请在两台机器上运行时间同步服务，例如 chrony",
  fix_unreachable: "请检查其进程是否在运行，以及本机能否访问其 gRPC 端口",
  peer_certificate_rejected: "现有连接可用，但新连接将会失败：{reason}",
  fix_peer_certificate: "请在任何节点重启之前，让每个节点的 tls.ca 包含所有节点证书的 CA",
  fix_cluster_token: "请在每个节点上设置相同的 cluster_token，并重启修改过的节点",
  fix_connection_dropped: "它片刻前还有响应：请检查它是否已重启，或网络是否不稳定",
  fix_advertise: "请更正该节点的 listen.advertise",
  fix_wrong_process:
    "请确认 DNS 指向该节点当前的 IP 地址；更正 listen.advertise，或在该地址启动正确的节点",
  fix_rejoin:
    "请运行 `atelier deploy bundle URL | ssh root@HOST atelier deploy install --fresh`；如果没有部署包，请用空的数据目录和 --join 启动它，然后运行 `atelier member replace`",
  fix_replace_member: "请运行 `atelier member replace {node} --by {newcomer}`",
  fix_remove_member: "请运行 `atelier member remove {node}`",

  // The disk.
  fsync_latency: "{count} 次中最慢的一次：{latency_ms} 毫秒",
  fsync_failed: "无法写入 {path}：{reason}",
  check_image_store: "图片存储",
  image_store_used: "已用 {used_mb} MB，上限 {limit_mb} MB",
  fix_image_store_full:
    "此节点正在拒绝新任务：请调高 jobs.image_store_mb_max、让任务更早过期，或检查保留的结果是否正常复制到对象存储",
  disk_free: "剩余 {gib} GiB",
  disk_unreadable: "无法获知剩余空间：{reason}",
  disk_at_reserve: "该节点不再存储图片，因为磁盘的剩余空间已为日志预留",
  path_hangs: "{path} 没有响应",
  fix_mount: "请检查该目录所在的磁盘或挂载点及其服务器",
  fix_slow_disk: "每次写入都要等待 fsync：请换用更快或负载更低的磁盘",
  fix_disk_error: "请检查磁盘是否已满、只读或有故障；可查看 `dmesg`",
  folder_public: "本机的所有用户都能读取 {path} 中的提示词和图片",
  fix_folder_mode: "请运行 `chmod o-rwx {path}`",
  fix_disk_space: "请腾出空间，或迁移数据目录；磁盘写满后节点会停止参与",

  // Certificates.
  certificate_expires: "{setting} 将在 {days} 天后过期",
  certificate_expired: "{setting} 已过期",
  certificate_reload_failed: "未能加载更改后的文件：{reason}",
  certificate_rejected: "其他节点会拒绝该证书：{reason}",
  fix_renew_certificate: "请用新证书替换该文件；节点会在几秒内重新加载",
  fix_certificate_files: "请更正这些文件；在此之前节点仍使用原来的证书",

  // Kept results.
  archive_current: "没有等待复制到对象存储的任务",
  archive_backlog: "有 {count} 个保留的任务等待复制到对象存储；最早的一个在 {minutes} 分钟前成功",
  archive_attempt_failed: "最近一次复制失败：{reason}",
  erasure_waits:
    "进行中的彻底删除：{count} 项；最早的一项开始于 {minutes} 分钟前，正在等待这些节点：{nodes}",
  fix_erasure: "请启动或移除这些节点；运行中节点的日志会给出原因，例如存储桶拒绝删除",
  archive_at_limit: "新的保留请求会被拒绝（archive.backlog_max）",
  fix_archive:
    "请修复对象存储，或启动持有图片的节点；复制会自动继续。图片已丢失的任务可用 `atelier job keep --undo ID` 释放",
  archive_needs_level: "在功能级别 {level}，只有旧版本的节点会复制；本节点需要级别 {needed}",
  marker_missing:
    "{storage} 缺少本集群的标记，可能未挂载、已被清空或是另一个存储；备份、保留结果和擦除都在等待",
  fix_marker_in_directory:
    "请挂载该存储，节点无需重启。只有在其内容确已永久丢失时，才可创建空文件 {path} 来接受它",
  fix_marker_in_bucket:
    "请检查 storage.endpoint。只有在存储桶内容确已永久丢失时，才可上传空对象 {url} 来接受它",
  fix_archive_level: "请升级或移除其余成员；等待复制到对象存储的任务不会被清除",
  fix_archive_storage: "请在每个节点上设置 storage.url，并依次重启",
  webhooks_current: "没有等待投递的 Webhook",
  webhook_backlog: "{count} 个 Webhook 等待投递；最早的已等待 {minutes} 分钟",
  webhook_attempt_failed: "任务 {job} 最近一次向 {origin} 投递失败：{reason}",
  fix_webhooks: "请修复接收方，并确认 webhooks.allow 包含它；重试会持续 24 小时",

  // Backups.
  backup_none: "{directory} 中尚无备份",
  backup_minutes_old: "{directory} 中最新的备份制作于 {minutes} 分钟前",
  backup_hours_old: "{directory} 中最新的备份制作于 {hours} 小时前",
  backup_days_old: "{directory} 中最新的备份制作于 {days} 天前",
  backup_attempt_failed: "最近一次备份失败：{reason}",
  backup_incomplete: "其中缺少 {count} 张图片",
  backup_lacks_model_files: "其中缺少 {count} 个模型文件",
  backup_prune_failed: "无法删除 {directory} 中的旧备份：{reason}",
  backup_of_other_cluster:
    "另一个同名集群存有备份，其最新备份为 {place}（日志条目 {index}，图片：{images}）",
  backup_versions_kept: "{directory} 会把已删除的备份保留为旧版本，且没有生命周期规则使其过期",
  fix_backup_prune:
    "请允许该节点删除备份，然后运行 `atelier cluster backup`；在此之前备份占用的空间会不断增加",
  fix_backup_other_cluster:
    "如果这些节点丢失了磁盘：请停止它们，清空其数据目录，并在其中一个节点上运行 `atelierd restore --config FILE --from {place}`；否则请把那些备份移到别处",
  fix_backup_versions: "请添加使非当前版本过期的生命周期规则，或允许此密钥读取该规则",
  fix_backup_storage:
    "请检查存储桶的端点、凭据和剩余空间；节点会自动重试，`atelier cluster backup` 可立即重试",
  fix_backup_directory:
    "请检查该目录是否已挂载、可写且有剩余空间；`atelier cluster backup` 可立即重试",
  fix_backup_images:
    "当时没有节点能提供它们：请先处理有关节点、模型或已存数据的其他问题，然后运行 `atelier cluster backup`",

  // Engines.
  engine_none: "无，该节点只参与投票",
  engine_ready: "就绪：{class}",
  engine_starting: "正在启动，或崩溃后正在重启",
  engine_loading: "正在加载模型，已加载 {bytes} 字节，共 {total} 字节",
  engine_unfit: "无法使用：{reason}",
  engines_affected: "{total} 个引擎中有 {count} 个处于此状态",
  fix_engine_starting: "若持续如此，说明引擎在反复崩溃：请在节点日志中查看其错误",
  fix_engine_loading: "请稍候；大模型需要几分钟",
  fix_engine_unfit:
    "请在节点日志中查看引擎的错误，并检查模型目录是否完整，或 engine.upstream 的服务是否在运行并接受此节点的密钥和模型",
  served_model_differs:
    "其上游的模型是 {own}，但 {served} 对应的是 {reference}；此工作节点不会收到嵌入请求",
  fix_served_model:
    "请在每台服务器上以相同的名称和池化方式加载同一模型，或为此节点设置另一个 engine.serves，或移除模型已过时的成员",
  device_gpu: "显卡：{kinds}",
  device_cpu: "处理器：{kinds}",
  device_gpus_unused: "使用处理器，尽管这台机器有 {count} 块显卡",
  workers_on_cpu: "{count} 个工作节点有 GPU，却在用 CPU 计算",
  gpu_needs_cuda_build: "此 atelierd 构建不支持 CUDA",
  gpu_driver_unusable: "NVIDIA 驱动缺失、过旧或无法工作",
  gpu_too_old: "GPU 型号过旧",
  gpu_libraries_unusable: "未找到合适的 CUDA 库",
  gpu_failed: "GPU 无法启动",
  fix_use_gpu: "请排除原因（日志中也有说明）后重启 atelierd，或用 `--backend cpu` 明确选择 CPU",
  fix_reported_by: "节点 {node} 报告：{remedy}",

  // The engine's self-test.
  self_test_suspect: "引擎可能生成错误的图片或噪点",
  workers_self_test_suspect: "{count} 个工作节点可能生成错误的图片或噪点",
  self_test_direction: "去噪步骤没有指向测试图片（一致度 {percent} %）",
  self_test_round_trip: "VAE 未能还原测试图片（PSNR {db} dB）",
  fix_self_test_transformer:
    "transformer 文件可能已损坏或转换有误，或 VAE 属于另一个模型；请检查 `atelierd plan` 列出的文件",
  fix_self_test_vae: "VAE 文件可能已损坏或转换有误；请使用 Z-Image 的 ae.safetensors",
  fix_self_test_model:
    "权重可能未经训练或转换有误，或设备计算有误；请检查 `atelierd plan` 列出的文件，并用 `--backend cpu` 对比",
  fix_self_test_uncertain: "如果图片看起来正常，可忽略此警告",

  // The model's files.
  model_loaded: "已加载 {model}",
  model_unchanged: "{model}，其 {count} 个文件与加载时相同",
  model_hashing: "{model}，正在校验 {path} 及其他有改动的文件：已读 {bytes} 字节，共 {total} 字节",
  model_differs: "{model} 的文件与加载时不同",
  model_unreadable: "已加载 {model}，但无法读取其文件：{reason}",
  file_changed: "{path} 已改变",
  file_unreadable: "{path} 无法读取",
  file_missing: "{path} 已缺失",
  more_files: "另有 {count} 个",
  fix_check_later: "请一分钟后再查看",
  fix_model_files:
    "引擎仍在使用已加载的内容，且不能用其他文件重启：请恢复这些文件；如需更换模型，请运行 `atelier model add` 和 `atelier model rollout`",
  fix_stored_model_files: "引擎仍在使用已加载的内容；请重启节点，它会从其他节点重新获取损坏的文件",

  // Model versions.
  version_pinned: "当前版本是 {name}（{model}），已固定",
  version_not_adopted: "当前版本是 {model}，随多数节点而定；可用 `atelier model adopt NAME` 固定",
  versions_mixed: "已设置 models.allow_mixed，各节点可以使用不同版本",
  version_mismatch: "此节点不会分到任务：它加载的是 {loaded}，而当前版本是 {active}",
  file_differs: "{path} 不同",
  version_not_stored: "无法存储 {version}（{reason}）",
  variant_guessed: "{model} 正按 {variant} 类型运行，但这只是猜测；类型有误会导致图片质量差",
  fix_variant:
    "请运行 `atelier model add NAME SOURCE --variant turbo|base`（类型改变时需使用新名称并发布）；若模型未固定，也可在每个节点上设置 engine.variant；De-Turbo 需要 base",
  fix_version_mismatch:
    "请运行 `atelier model adopt NAME`，此节点会自动获取当前版本；或为它换上与其他节点相同的文件并重启",
  fix_version_pinned: "请等待节点获取并加载当前版本；可用 `atelier model status` 查看进度",
  fix_model_disk:
    "请释放此节点的磁盘空间，或用 `atelier model remove` 移除一个版本；节点会持续重试",
  fix_model_source:
    "请启动存有这些文件的节点，检查对象存储中是否有这些文件，或用 `atelier model add` 重新上传；节点会持续重试",

  // Rollouts.
  rollout_fetching: "各节点正在获取 {version}",
  rollout_probing: "金丝雀节点正在为 {version} 生成探测图片",
  rollout_canary: "金丝雀节点正用 {version} 处理 {share}% 的任务",
  rollout_awaits_promotion: "{version} 正在金丝雀节点上运行，等待 `atelier model promote`",
  rollout_switching: "各节点正在切换到 {version}",
  rollout_paused: "{version} 的发布已暂停，因为只有一个工作节点在运行稳定版本",
  rollout_overdue: "此阶段已超时，发布将在 {minutes} 分钟后回滚",
  fix_rollout_paused: "请启动或恢复第二个工作节点，或运行 `atelier model rollback`",
  fix_rollout_overdue:
    "`atelier model status` 会显示它在等待什么；期限由 models.phase_timeout_s 设置",
  rollout_was_rolled_back: "{version} 的发布已回滚",
  rollback_requested: "由管理员发起",
  rollback_disk_full: "有节点无法存储该版本",
  rollback_load_failed: "该版本无法加载，或未通过自检",
  rollback_probe_failed: "探测提示词生成失败",
  rollback_slower: "该版本比稳定版本慢得多",
  rollback_jobs_failed: "有任务在该版本上失败",
  rollback_canaries_lost: "多个金丝雀节点停止响应",
  rollback_timed_out: "某个阶段超过了期限",
  rollback_detail: "详情：{detail}",
  fix_rollback: "稳定版本仍是当前版本；请排除原因后再次运行 `atelier model rollout NAME`",
  check_copies: "副本",
  copies_sufficient: "所有文件和图片都有足够的副本",
  copies_missing: "有响应的成员中都没有 {item}",
  copies_too_few: "{item} 只有 {copies} 个副本，应有 {wanted} 个",
  copies_in_one_region: "{item} 只存于一个区域",
  copies_held_by: "存储于节点 {nodes}",
  copies_of_jobs: "任务的图片和文件：{missing} 项缺失，{short} 项副本不足或只存于一个区域",
  copies_not_counted: "以下节点没有响应，可能存有副本：{nodes}",
  copies_checked_ago: "领导者在 {seconds} 秒前检查过所有副本",
  copies_unchecked: "时间已到，尚未检查完所有副本",
  copies_need_upgrade: "无法统计副本，因为以下节点仍在运行旧版本：{nodes}",
  fix_copies_upgrade: "请先完成升级，再运行 `atelier doctor`",
  fix_copies_unresponsive: "请启动没有响应的节点；若已永久丢失，请运行 `atelier member replace`",
  fix_copies_add_again:
    "请用 `atelier model add`、`lora add` 或 `controlnet add` 以相同名称重新上传，或将其移除",
  fix_copies_lost: "请用 `atelier job retry ID` 重新生成缺失的图片，或清除这些任务",
  fix_copies_repair: "集群会自动补足副本；若持续如此，请检查各区域其他成员的磁盘空间和日志",
  fix_copies_unchecked: "请加大 --timeout 后再次运行 `atelier doctor`",
};
