/** Chinese for the codes in `node/api/src/messages/errors.rs`, `pools.rs` and `webhooks.rs`. */

export const errors: Record<string, string> = {
  // Requests for images.
  lora_tag_invalid: "{field}：应带有权重，例如 <lora:NAME:0.8>，收到的是 <{tag}>",
  extra_args_invalid: "{field}：<sd_cpp_extra_args> 中应为 JSON 对象（{reason}）",
  negative_prompt_needs_guidance:
    "negative_prompt：需要引导，而引导已关闭；请去掉反向提示词，或对非蒸馏模型设置引导",
  pool_runs_workflows:
    "“{pool}”是 ComfyUI 池，只运行工作流；请用 `atelier workflow run` 或 POST /api/v1/workflows 提交",
  pool_needs_other_api:
    "“{pool}”是一个池，此 API 无法使用；请把它用作 /v1/images/generations 的 model，或 /api/v1/jobs 的 model_version",
  pool_field_unsupported: "{field}：该选项不会发送给池“{pool}”的服务器；请去掉它，或使用内置模型",
  pool_scale_out_of_range: "{field} {value}：应在 0 到 {max} 之间",
  pool_size_incomplete: "池要求同时指定 width 和 height，或都不指定以使用服务器的默认尺寸",
  job_still_running: "任务 {job} 在 {seconds} 秒内没有结束，仍在继续",
  key_cancelled_too_often:
    "使用此幂等键的 {count} 个任务都因客户端断开而取消；请换一个键并延长超时",

  // Authentication and permissions.
  api_key_required: "此请求需要 API 密钥；请提供密钥",
  api_key_invalid:
    "API 密钥错误、已被吊销，或晚于集群恢复所用的备份；请向管理员申请新密钥，或运行 `atelier auth recover`",
  access_revoked: "调用方的访问权限在更改提交前已被吊销；请使用有效的 API 密钥",
  api_key_expired: "API 密钥已过期；请向管理员申请新密钥",
  signature_invalid: "链接的签名错误或已过期；请重新读取任务以获取新链接",
  node_credential_invalid: "此请求需要集群令牌；请在每个节点上设置相同的 cluster_token",
  role_forbids: "此 API 密钥的角色是 {role}，而此请求需要 {needed}；请使用其他密钥",
  policy_unconfirmed: "此节点没有领导者或尚未与其同步，无法检查访问权限；请重试或使用其他节点",

  // Requests and job parameters.
  faults_omitted: "另有 {count} 个问题未列出；请先修正以上问题再重试",
  invalid_request: "请求有误（{reason}）",
  prompt_too_long: "提示词有 {bytes} 字节，最多允许 {max} 字节；请缩短",
  negative_prompt_too_long: "反向提示词有 {bytes} 字节，最多允许 {max} 字节；请缩短",
  size_not_multiple: "{field} {value} 不是 {multiple} 的倍数；请使用 {below} 或 {above}",
  size_out_of_range:
    "{field} {value} 应在 {min} 到 {max} 之间；请使用 {nearest}（{multiple} 的倍数不会被裁剪）",
  result_too_large:
    "结果将有 {size} 像素，每边最多 {side}，总共最多 {megapixels} 百万像素；请使用较小的输入图片或边距",
  results_too_large: "{images} 张 {size} 像素的图片超出了单个任务的上限；最多请求 {max} 张",
  input_too_large_to_keep:
    "输入图片和蒙版的 PNG 共 {megabytes} MB，保持原尺寸最多允许 {max} MB；请裁剪或缩小图片",
  editing_needs_level: "denoise、扩图和蒙版选项需要集群达到功能级别 {needed}，目前是 {level}",
  steps_out_of_range: "步数 {value} 应在 1 到 {max} 之间",
  images_out_of_range: "图片数 {value} 应在 1 到 {max} 之间；需要更多请提交多个任务",
  seed_overflow: "种子 {seed} 加上 {images} 张图片超出 64 位；请使用较小的种子",
  guidance_out_of_range:
    "引导强度 {value} 应大于 0 且不超过 {max}；不需要引导时请设为 0 并清空反向提示词",
  strength_out_of_range: "重绘强度 {value} 应在 {min} 到 1 之间",
  too_many_loras: "使用了 {count} 个 LoRA，最多允许 {max} 个",
  lora_weight_out_of_range: "LoRA “{name}” 的权重 {value} 应在 ±{max} 之内且不为 0；通常为 1",
  lora_unknown:
    "没有名为“{name}”的 LoRA；此模型有：{available}。可用 `atelier lora add NAME FILE` 添加",
  lora_none_loaded:
    "没有名为“{name}”的 LoRA；此模型还没有 LoRA。请用 `atelier lora add NAME FILE` 添加，或把文件放到模型目录的 loras/NAME.safetensors",
  lora_ambiguous: "LoRA 名称“{name}”有歧义；请使用以下之一：{candidates}",

  // Usage.
  usage_day_invalid:
    "{field}：应为日期，例如 2026-12-01；since 也可以是天数，例如 30d；收到的是 {got}",
  usage_range_empty: "since（{since}）晚于 until（{until}）；请对调",
  usage_of_other_tenant: "此 API 密钥只能查看自己的租户 {tenant} 的用量",

  // Feature levels.
  feature_level_too_low: "集群的功能级别是 {level}，不足以处理此请求",
  input_images_need_level: "引导或输入图片需要集群达到功能级别 {needed}，目前是 {level}",
  option_invalid: "{name} 的值无效：应为 {expected}，实际为 {got}",
  controlnet_unknown:
    "没有名为“{name}”的 ControlNet；请使用 {available} 之一，或用 `atelier controlnet add NAME FILE` 添加",
  controlnet_none_added:
    "没有名为“{name}”的 ControlNet；集群中还没有 ControlNet，请用 `atelier controlnet add NAME FILE` 添加",
  controlnet_exceeds_memory:
    "该任务的 ControlNet 需要 {needed_gb} GB，而工作节点在模型之外最多只剩 {available_gb} GB；请改用 lite 版 ControlNet，或用 --precision q8_0 启动工作节点",
  options_need_level: "采样器、ControlNet 和放大需要集群达到功能级别 {needed}，目前是 {level}",
  loras_need_level: "LoRA 需要集群达到功能级别 {needed}，目前是 {level}",
  usage_needs_level: "用量从功能级别 {needed} 起开始统计，而集群目前是 {level}",
  feature_level_rises:
    "所有成员都在运行，且所有成员和工作节点都支持更高级别后，级别会自动提高：新建的集群请几秒后重试，否则请启动、升级或移除 `atelier doctor` 列出的节点",

  // Capacity.
  queue_full: "队列已满，上限为 {limit} 个任务；请稍后重试",
  queue_bytes_full: "未完成的任务占用 {bytes} 字节，上限为 {limit}；请稍后重试",
  too_many_tenants:
    "队列中已有 {limit} 个租户的任务，达到上限；请等其中一个租户的任务全部结束后再试",
  tenant_full: "该租户已有 {limit} 个未完成的任务，达到配额；请稍后重试",
  key_jobs_limit: "此 API 密钥已达到每分钟 {limit} 个任务的限额；请在 {seconds} 秒后重试",
  key_images_limit:
    "该任务会超出此 API 密钥每天 {limit} 张图片的限额；下一天（UTC）在 {seconds} 秒后开始",
  job_exceeds_key_limit:
    "该任务有 {images} 张图片，而此 API 密钥每天最多可请求 {limit} 张；请减少图片数，或请管理员用 `atelier key limit` 提高限额",
  upload_limit_reached:
    "该输入存储后占 {size_mb} MB，而该租户的输入已占用此节点上 {limit_mb} MB 限额中的 {used_mb} MB；请等待其任务成功或未使用的上传过期（15 分钟，已删除任务的上传也是如此）。管理员可以提高 uploads.tenant_mb_max 或为节点增加空间",
  upload_exceeds_limit:
    "该输入存储后占 {size_mb} MB，而一个租户的输入在此节点上最多可占 {limit_mb} MB；请发送较小的文件。限额为 uploads.tenant_mb_max，且不超过 jobs.image_store_mb_max 或磁盘的四分之一",
  upload_no_space:
    "此节点的可用空间不足以存放 {size_mb} MB 的输入；请稍后重试、改用其他节点，或请管理员提高 jobs.image_store_mb_max 或释放磁盘空间",
  too_many_proposals: "等待写入 Raft 日志的请求过多；请稍后重试",
  response_budget_full: "此节点正在发送 {limit_kib} KiB 的响应，达到上限；请稍后重试",
  response_too_slow: "响应已中止：服务器繁忙，而客户端读取过慢；请重试",
  image_workers_busy: "此节点同时最多处理 {limit} 张图片，每个客户端 {per_client} 张；请稍后重试",
  too_many_jobs_in_stream: "一个流中有 {count} 个任务，最多允许 {max} 个；请另开一个流",
  too_many_awaited_jobs:
    "此节点的客户端已在等待 {limit} 个任务，达到上限；请换一个节点，或稍后重试",

  // Availability.
  no_leader:
    "目前没有领导者：正在选举，或多数投票成员已停止或无法访问；请重试，若持续如此请运行 `atelier doctor`",
  links_too_slow:
    "投票成员之间的往返最长需要 {round_trip_ms} 毫秒，领导者无法维持；请在每个节点上设置 raft.heartbeat_ms = {heartbeat_ms}、raft.election_ms_min = {election_ms_min}、raft.election_ms_max = {election_ms_max}，将 jobs.lease_ms 设为至少 {lease_ms}，然后重启",
  leader_timeout:
    "没有领导者及时接受请求：正在选举，或多数投票成员已停止或无法访问；请重试，若持续如此请运行 `atelier doctor`",
  leader_unavailable: "领导者未能处理请求（{reason}）；请重试",
  leadership_unconfirmed: "此节点无法确认自己仍是领导者（{reason}）",
  read_without_leader: "节点 {node} 没有领导者，其状态（到日志条目 {applied}）可能已过时",
  read_without_quorum:
    "节点 {node} 联系不上得到多数成员支持的领导者，其状态（到日志条目 {applied}）可能已过时",
  stale_read_hint:
    "请换一个节点，或允许读取过时数据：HTTP 用 ?stale=1，`atelier` 用 --stale，gRPC 用元数据 atelier-stale",
  node_lagging: "此节点只应用到日志条目 {applied}，尚未到 {needed}；请重试，或换一个节点",
  node_shutting_down: "此节点正在关闭；请换一个节点",
  node_stopped: "此节点不再接受写入（{reason}）",
  outcome_unknown: "结果未知（{operation}：{reason}）；请用同一标识重试",
  committed_not_applied:
    "已提交为日志条目 {index}（{operation}），但此节点只应用到 {applied}；请从其他节点读取结果",
  internal_error: "节点内部出错（{reason}）",

  // Jobs.
  job_not_found: "没有任务 {job}：从未被接受，或已超过保留期限",
  job_unknown: "没有这个任务：从未被接受，或已超过保留期限",
  job_lookup_without_leader: "此节点没有任务 {job}，且无法联系领导者；请换一个节点",
  job_lookup_lagging: "此节点落后于领导者，尚没有任务 {job}；请换一个节点",
  job_ended: "该任务已结束",
  job_not_queued: "该任务不在队列中等待",
  job_not_failed: "任务 {job} 的状态是 {phase}，只有失败或图片已丢失的任务才能重试",
  served_not_retried: "任务 {job} 是发给上游模型的请求，其请求体不会保存；请重新发送请求",
  retry_purged: "任务 {job} 已重试为 {retry}，后者已结束并被清除；请提交新任务",
  key_job_deleted:
    "此请求重复了任务 {job}，该任务已结束并被删除；如需再次运行，请使用新的幂等键和任务 ID",
  idempotency_conflict:
    "此幂等键或任务 ID 已用于另一个请求（任务 {job}）；请原样重复该请求，或使用新的标识",
  lease_ended: "租约已结束；此任务最新的令牌是 {token}",
  queue_paused: "队列已暂停；请先恢复",

  // Images and artifacts.
  artifact_not_found: "没有节点存有 {digest}",
  image_lost: "图片 {digest} 已丢失：没有节点存有副本；请重试其任务以重新生成",
  archived_image_unreadable: "无法读取保留的图片 {digest}：{reason}",
  disk_reserve_reached: "此节点的磁盘即将写满，剩余空间已为日志预留；请释放空间或使用其他节点",
  disks_full: "所有节点都没有可存放结果的磁盘空间；请释放空间或添加节点",
  disk_share_reached: "磁盘即将写满，剩余空间已留给占用较少的租户；请删除部分任务或释放空间",
  image_store_full:
    "此节点的图片存储已满（{used_mb} / {limit_mb} MB），且没有可清除的图片；请调高 jobs.image_store_mb_max，或等待任务复制到对象存储或清除",
  artifact_unavailable: "可访问的节点都没有 {digest}；有 {unresponsive} 个节点没有响应",
  input_image_not_found: "{field}：没有节点存有 {digest}；请先上传图片",
  image_empty: "图片为空；应为 PNG、JPEG 或 WebP",
  image_format_unknown: "图片应为 PNG、JPEG 或 WebP，收到的是 {bytes} 字节未知格式的数据",
  image_format_unsupported: "图片应为 PNG、JPEG 或 WebP，收到的是 {format}；请先转换格式",
  image_corrupt: "无法读取图片（{reason}）",
  image_size_out_of_range: "图片为 {width}x{height} 像素，每边应在 {min} 到 {max} 之间；请先缩放",
  image_too_large: "图片最多允许 {max} 字节；请使用较小的图片",
  image_not_stored: "无法保存图片（{reason}）；请换一个节点",
  image_upload_timeout: "收到 {bytes} 字节后 {seconds} 秒没有数据；请重新上传",
  image_too_many_pixels:
    "图片为 {width}x{height} 像素，最多允许 {megapixels} 百万像素（每通道 16 位时减半）；请先缩放",
  image_cropped:
    "{from} 的输入图片已居中裁剪以适应 {to}，裁掉了 {percent}%；不指定尺寸即可保留全图",
  color_profile_ignored:
    "输入图片的色彩配置文件是 CMYK、已损坏或超过 4 MiB，未被应用，颜色可能有偏差；请先转换为 sRGB",
  mask_stretched: "{mask} 的蒙版已拉伸到 {image} 的输入图片上；请使用宽高比与图片相同的蒙版",
  control_image_blank: "控制图只有一种颜色；请在黑色背景上用浅色绘制，或使用 canny",
  mask_empty:
    "蒙版在输出范围内没有选中任何区域，因此不会重绘；请在黑色背景上把要重绘的区域涂成白色",
  strength_below_one_step:
    "强度 {strength} 不足 {steps} 步中的一步，而至少会执行一整步，图片的变化会大于所请求的；此强度需要 {needed} 步",
  mask_not_transparent: "蒙版中没有透明像素；请把要重绘的区域设为透明，或不使用蒙版",

  // Model versions.
  variant_needs_level: "指定版本的模型类型需要集群达到功能级别 {needed}，目前是 {level}",
  variant_origin_unknown:
    "variant_origin 是“{got}”，应为 setting、schedule、file_name、guess 或留空",
  registry_needs_level: "管理模型版本和 LoRA 需要集群达到功能级别 {needed}，目前是 {level}",
  pin_needs_level: "各节点的模型版本不同；指定版本需要集群达到功能级别 {needed}，目前是 {level}",
  model_not_registered: "没有名为“{name}”的模型版本；已注册的有：{available}",
  model_none_registered: "没有名为“{name}”的模型版本；还没有节点加载模型，请在加载完成后重试",
  model_unknown: "没有这个模型版本；可用 `atelier model list` 查看",
  model_version_unknown: "没有名为“{name}”的模型版本；当前版本是 {active}：请使用它，或不指定版本",
  model_version_inactive:
    "模型版本 {version} 不是当前版本；请使用当前版本 {active} 提交任务，或不指定版本",
  model_version_not_loaded:
    "没有节点加载模型版本 {version}；可用 `atelier model status` 查看已加载的版本",
  model_name_taken: "此名称已被另一个模型版本使用；请换一个名称，或先移除那个版本",
  model_registered: "这些文件已用其他名称注册；可用 `atelier model list` 查看",
  model_registered_as: "这些文件已注册为 {name}；请使用该名称",
  too_many_models: "已注册 {limit} 个模型版本，达到上限；请用 `atelier model remove` 移除一个",
  model_in_use: "此模型版本是当前版本，或正在发布；请先发布其他版本或回滚",
  model_already_active: "{name} 已是当前版本；可用 `atelier model list` 查看其他版本",
  model_pinned: "当前模型版本已固定；请用 `atelier model rollout NAME` 更换",
  no_active_model: "还没有节点加载模型；请用 --model 启动一个节点，并等待其就绪",
  node_model_ineligible: "该节点的模型版本不能运行此任务",

  // Rollouts.
  share_out_of_range: "金丝雀比例 {value} 应在 0 到 100 之间",
  soak_out_of_range: "观察时间 {value} 秒超过上限 {max} 秒；如需更久，请使用手动发布",
  rollout_in_progress: "已有发布正在进行；请等待其结束，或用 `atelier model rollback` 中止",
  rollout_with_mixed_versions:
    "发布要求所有节点使用同一版本；请先运行 `atelier config set models.allow_mixed=false`",
  rollout_needs_jobs:
    "份额为 0 时候选版本不会获得任务，但 models.canary_jobs_min 为 {count}；请提高份额或手动晋升",
  rollout_disk_fault: "节点 {node} 无法存储此版本（{reason}）；请释放该节点的磁盘空间后重试",
  rollout_none: "还没有进行过发布；可用 `atelier model rollout NAME` 开始",
  rollout_not_current: "发布 {number} 不是最新的一次，最新的是 {current}；请查看最新状态后重试",
  rollout_phase_changed: "发布已进入其他阶段；请查看最新状态后重试",
  rollout_not_in_canary: "候选版本尚未通过探测；请等到金丝雀阶段",
  rollout_rolled_back:
    "此次发布已回滚；可用 `atelier model status` 查看原因，用 `atelier model rollout NAME` 重新发布",
  rollout_already_reverted:
    "上一次发布本身就是回滚；如需再次更换版本，请运行 `atelier model rollout NAME`",
  rollout_superseded:
    "上一次发布之后已采用了其他版本；如需更换版本，请运行 `atelier model rollout NAME`",
  previous_model_removed: "上一个版本已被移除；请重新添加，然后运行 `atelier model rollout NAME`",

  // Uploads and the LoRA registry.
  no_model_store: "此节点不存储模型文件；请使用其他节点",
  upload_not_begun: "此文件的上传未在此节点开始，或节点已重启；请重新开始上传",
  piece_damaged: "分片与其哈希不符：文件在读取期间被修改，或分片在传输中损坏；请重新添加文件",
  upload_incomplete: "此节点缺少部分文件；请先上传到此节点，上传会从中断处继续",
  files_not_stored: "此节点无法存储这些文件（{reason}）",
  files_unavailable: "此节点无法获取这些文件（{reason}）",
  lora_too_large:
    "LoRA 的一个文件有 {bytes} 字节，上限为 {max}；完整模型请用 `atelier model add` 添加",
  lora_not_safetensors: "此 LoRA 不是 safetensors 文件；请重新下载，或转换为 safetensors",
  header_too_large: "文件的 safetensors 头有 {bytes} 字节，上限为 {max}；请减少元数据后重新保存",
  header_too_many_values:
    "文件的 safetensors 头有 {values} 个 JSON 值，上限为 {max}；请减少元数据或张量后重新保存",
  lora_without_tensors: "文件中没有 lora_A、lora_down 等 LoRA 张量；请确认文件是否正确",
  lora_truncated: "LoRA 文件不完整：应有 {expected} 字节，实际只有 {bytes} 字节；请重新下载",
  lora_is_controlnet: "该文件是 ControlNet；请用 `atelier controlnet add NAME FILE` 添加",
  controlnet_too_large:
    "ControlNet 有 {bytes} 字节，上限为 {max}；完整模型请用 `atelier model add` 添加",
  controlnet_not_safetensors: "ControlNet 不是 safetensors 或 GGUF 文件；请重新下载，或转换格式",
  controlnet_without_tensors:
    "该文件不是 Z-Image 的 ControlNet：缺少张量 {tensor}；请使用 Z-Image-Turbo-Fun-Controlnet 文件（Union 1.0、2.0、2.1、lite 或 Tile）",
  controlnet_truncated:
    "ControlNet 文件不完整：应有 {expected} 字节，实际只有 {bytes} 字节；请重新下载",
  adapter_is_git_lfs: "该文件只是 git-lfs 指针，不是权重；请在其仓库中运行 `git lfs pull`",
  adapter_is_archive: "该文件是 zip 压缩包或 PyTorch pickle；请解压，或转换为 safetensors",
  adapter_is_model: "该文件是完整模型或其组件（含有键 {key}）；模型请用 `atelier model add` 添加",
  adapter_other_family:
    "该文件适用于其他模型系列，例如 {family}（含有键 {key}）；请使用 Z-Image 的文件",
  adapter_kind_unsupported:
    "不支持 {kind} 类型的适配器（含有键 {key}）；请使用 LoRA、LoKr、LoHa 或 DoRA，或将其合并到模型中",
  adapter_unusable: "无法使用该文件（{reason}）",
  adapter_needs_level:
    "LoHa、DoRA、diff 张量、层名 attention.wo 和 GGUF ControlNet 需要集群达到功能级别 {needed}，目前是 {level}",
  lora_mixed_kinds:
    "文件中 {layer} 同时有 {first} 和 {second} 张量，无法确定如何合并；请分别保存为两个文件",
  lora_other_model: "此 LoRA 不对应模型的任何层，其第一层是 {layer}；请使用为此模型制作的 LoRA",
  lora_unmatched:
    "LoRA 的 {key} 不对应模型的任何层（共 {count} 层不匹配），而 LoRA 不会被部分应用；请使用为此模型制作的 LoRA，或删除这些键",
  lora_other_shape:
    "LoRA 中 {layer} 的形状是 {shape}，而模型中是 {expected}；请使用为此模型制作的 LoRA",
  controlnet_is_lora: "该文件是 LoRA，不是 ControlNet；请用 `atelier lora add NAME FILE` 添加",
  controlnet_other_model:
    "ControlNet 与模型不匹配（{what}：{value}，应为 {expected}）；请使用为此模型制作的 ControlNet",
  lora_not_registered:
    "没有注册名为“{name}”的 LoRA；可用 `atelier lora list` 查看名称。节点 loras/ 目录中的文件请直接删除",
  too_many_registered_loras:
    "已注册 {limit} 个 LoRA，达到上限；请用 `atelier lora remove` 移除一个",

  // Settings.
  regions_need_level: "管理区域需要功能级别为 {needed} 的集群，而此集群为 {level}",
  region_unknown: "没有成员位于区域“{region}”；现有区域：{known}",
  region_none_labelled:
    "没有成员位于区域“{region}”或其他区域；请用 atelier member label ID region=NAME 设置每个成员的区域",
  region_no_primary: "尚未设置主区域；请用 atelier region set-primary NAME 选择一个",
  region_unhealthy: "区域 {region} 不健康：没有存活、参与调度且引擎就绪的工作节点",
  region_slow: "区域 {region} 不健康：所有工作节点接受请求都太慢",
  region_wait_hint: "请启动或恢复其工作节点，然后重试",
  region_force_hint: "请启动或恢复其工作节点，或加上 --force",
  settings_version_conflict: "设置此后已被更改，现为版本 {version}；请查看后重试",
  settings_contended: "其他客户端在不断更改设置；请指定预期的版本后重试",

  // Members and maintenance.
  member_not_found: "没有成员 {node}；`atelier member list` 会列出成员",
  node_not_registered: "该节点尚未注册",
  node_restarted: "该节点已重启，当前的运行编号是 {incarnation}",
  node_slots_full: "该节点的槽位都已占用",
  node_draining: "该节点正在排空；请先恢复",
  member_is_worker: "节点 {node} 是临时工作节点，不参与 Raft；只能将其排空、设置标签或移除",
  too_many_nodes: "集群已有 {limit} 个节点，达到上限；请先移除一个",
  address_in_use: "节点 {node} 已使用地址 {address}；请先移除它，或换一个地址",
  address_in_use_by_live_node: "节点 {node} 仍在 {address} 运行；请先停止它，或换一个地址",
  address_is_loopback:
    "成员无法通过回环地址 {address} 访问新节点；请用 --advertise 指定可访问的地址",
  join_token_wrong: "这不是该集群的令牌",
  two_voters:
    "这样会剩下两个投票成员，任一故障都会使集群停止；请使用一个或三个，或在调整规模期间使用 --accept-two-voters",
  membership_change_refused: "成员变更被拒绝（{reason}）",
  membership_change_unknown: "变更结果未知（{reason}）；请先查看成员状态再重试",
  membership_change_unanswered:
    "领导者已收到变更但没有响应，变更可能已生效；请先查看成员列表再重试",
  transfer_refused: "未能移交领导权：接任者必须是正在运行且日志已跟上的投票成员（{reason}）",
  hand_over_in_progress: "留下的成员仍在复制节点 {node} 的数据（{percent}%）",
  images_still_copying: "节点 {node} 会保留到其图片复制完毕；重试即可继续",
  images_only_on_node: "至少有 {count} 张图片只存于节点 {node}",
  images_not_listed: "无法得知哪些图片只存于节点 {node}（{reason}）",
  hand_over_awaits_replacement:
    "接替的节点 {node} 尚不能存储数据，也没有其他成员可以存储；请启动它后重试",
  hand_over_incomplete: "节点 {node} 未被移除，因为留下的成员缺少 {names}",
  hand_over_more: "另外还缺少 {count} 项",
  hand_over_failed: "复制失败（{cause}）；请排除原因后重试，或加上 --force 接受数据丢失",
  hand_over_node_unresponsive: "节点 {node} 没有响应；请启动它后重试，或加上 --force 接受数据丢失",
  inventory_busy: "其他存储清单报告正在生成；请稍后重试",
  node_muted: "此节点因演练而静默；请使用其他节点",
  mute_out_of_range:
    "静默 {duration_s} 秒、延迟 {delay_ms} 毫秒：时长应为 1 到 {duration_max} 秒，延迟最多 {delay_max} 毫秒",
  mute_wrong_node: "节点 {node} 收到了静默请求，但它不是目标；请发送到每个目标自己的地址",
  mute_unknown_node: "节点 {node} 不是成员，无法静默",
  mute_without_quorum:
    "演练会使集群失去法定人数：需要 {quorum} 个在线投票成员，届时只有 {voters} 个；请启动缺少的投票成员，或调整布局使任何站点都不占多数",
  mute_without_engine: "演练后将没有就绪的引擎；请在目标之外启动工作节点或取消其排空",
  mute_during_rollout: "模型发布期间不能开始演练；请等待发布结束",
  keys_need_level: "API 密钥需要功能级别为 {needed} 的集群，而此集群为 {level}",
  admin_key_pending:
    "auth.admin_key 中的密钥尚未保存，这需要功能级别 {needed}；请用当前版本启动所有成员后重试",
  key_name_invalid: "名称“{name}”：应为 1 到 {max} 个字母、数字或 .-_@，并以字母或数字开头",
  key_role_unknown: "角色“{role}”：应为 generate、view、operate、admin 或 worker",
  worker_keys_need_level: "工作节点令牌需要功能级别为 {needed} 的集群，而此集群为 {level}",
  worker_key_has_tenant: "工作节点密钥没有租户，因为其工作节点会运行所有租户的任务；请不要指定租户",
  key_fingerprint_invalid: "指纹应为 ID:HASH，分别是 16 位和 64 位十六进制数字；切勿发送密钥本身",
  key_expiry_too_late: "expires_in_s {value}：最大为 {max}，0 表示永不过期",
  key_name_taken: "已存在名为 {name} 的密钥；请换一个名称，或先吊销它",
  key_not_found: "没有名为“{name}”的密钥；可用 `atelier key list` 查看密钥",
  too_many_keys: "集群已有 {limit} 个密钥，达到上限；请吊销不再使用的密钥",
  permanent_admin_needed:
    "限制匿名访问的集群需要一个永不过期的管理员密钥；请用 `atelier key create NAME --role admin` 创建",
  anonymous_level_unknown: "匿名访问级别“{level}”：应为 admin、generate 或 none",
  closing_needs_admin_key:
    "此请求没有管理员密钥，更改后你将无法访问；请将 ATELIER_API_KEY 设为管理员密钥",
  member_without_token: "节点 {node} 没有 cluster_token；请在所有节点上设置相同的值并重启该节点",
  member_token_differs:
    "节点 {node} 的 cluster_token 与处理此请求的节点不同；请在所有节点上设置相同的值",
  member_token_unchecked:
    "无法检查节点 {node} 的 cluster_token（{reason}）；请启动、升级或移除该节点",
  snapshot_failed: "快照失败（{reason}）",
  pools_need_level: "池需要功能级别 {needed}，而集群当前的级别为 {level}",
  pool_unknown: "没有名为“{pool}”的池；`atelier pool list` 可列出各池，`atelier pool add` 可创建",
  pool_protocol_unknown: "protocol 应为 comfyui 或 openai-images，实际为“{protocol}”",
  pool_protocol_differs:
    "池“{pool}”的协议与此请求所需的不同；请使用其他名称。`atelier pool list` 会显示各池的协议",
  pool_name_taken: "已有名为“{pool}”的托管模型；请为池另选名称",
  pool_forbids_tenant:
    "租户“{tenant}”不能使用池“{pool}”；请让管理员把它加入设置 pools.tenants.{pool}",
  pool_in_use: "池“{pool}”还有工作节点或未结束的任务；请先移除工作节点并取消任务",
  too_many_pools: "集群已有 {limit} 个池，达到上限；请用 `atelier pool remove` 移除一个",
  pool_refused: "池拒绝了此请求（{reason}）",
  comfy_pool_missing:
    "集群没有 ComfyUI 池；请用 --protocol comfyui 启动工作节点，或用 `atelier pool add` 创建",
  comfy_pool_ambiguous: "集群有多个 ComfyUI 池；请指定一个，或让管理员设置 comfy.pool",
  key_pool_needs_worker_role:
    "只有 worker 角色的密钥可以指定池；请改为把租户加入设置 pools.tenants.POOL",
  workflow_invalid: "工作流无效（{reason}）",
  workflow_in_editor_format:
    "此工作流是编辑器格式；请在 ComfyUI 中选择 File > Export (API)，并发送导出的文件",
  workflow_empty: "工作流没有节点；请发送 ComfyUI API 格式的节点图",
  workflow_class_unknown:
    "节点 {node} 的类型为 {class}，而池“{pool}”的工作节点都没有它；请安装该自定义节点，或改用其他池",
  workflow_class_unsupported:
    "节点 {node} 的类是 {class}，0.3 版的节点或 worker 无法存储其图像；请全部升级，或使用 SaveImage",
  workflow_file_not_found: "任务 {job} 没有文件 {index}；已成功的工作流的输出中列有其文件",
  workflow_input_not_found:
    "输入 {name} 已过期，或是为其他租户上传的；请重新上传该文件，并使用返回的名称",
  workflow_not_stored_in_time:
    "未能在请求的时限内存储工作流及其输入，没有创建任务；请重试，输入较大时请延长超时",
  workflow_not_found: "任务 {job} 不是工作流",
  workflow_without_outputs: "任务 {job} 没有输出：它不是工作流，或尚未成功",
  workflow_manifest_invalid:
    "任务 {job} 的工作节点存储的输出描述无效；请通过原生 API 读取其文件，并检查该工作节点",
  input_empty: "输入文件为空；请把它的字节作为请求体发送",
  input_too_large: "输入文件超过 {limit} 字节；请发送较小的文件",
  input_of_other_tenant: "此 PNG 被标记为其他租户的上传；请去掉元数据后重新保存",
  file_not_convertible:
    "此文件的类型为 {media_type}，只有 PNG、JPEG 和 WebP 图片可以转换；请去掉 format 和 thumbnail",
  archive_backlog_full:
    "已有 {limit} 个保留的任务等待复制到对象存储，达到上限；请修复对象存储（见 `atelier doctor`）、调高 archive.backlog_max，或不带 keep 提交",
  setting_needs_level: "此设置需要功能级别 {needed}，而集群当前的级别为 {level}",
  erase_needs_level:
    "彻底删除需要功能级别 {needed}，而集群处于级别 {level}；请升级所有节点和工作节点",
  erase_other_tenant: "任务 {job} 属于租户 {tenant}；请指定该租户，或不指定租户",
  erase_needs_tenant: "任务 {job} 不存在，或其记录已损坏；要彻底删除它的残留数据，请同时指定其租户",
  keep_needs_level: "保留结果需要功能级别 {needed}，而集群处于级别 {level}",
  archive_on_other_nodes:
    "此节点没有对象存储，无法查找保留的结果；请改用其他节点，或在此节点上设置 storage.url",
  keep_needs_storage: "此节点没有用于保留结果的对象存储；请在每个节点上设置 storage.url",
  stars_need_level: "未设置 storage.url 时，保留结果需要功能级别 {needed}，而集群处于级别 {level}",
  tenant_stars_full:
    "该租户保留的任务已达上限：{setting} 为 {limit}；请取消保留部分任务（`atelier job keep --undo`），或请运维人员调高此设置",
  cluster_stars_full:
    "所有租户保留的任务已达上限：{setting} 为 {limit}；请取消保留部分任务（`atelier job keep --undo`），或请运维人员调高此设置或设置 storage.url",
  star_records_full:
    "所有保留任务的提示词和参数已达 {limit} MB 的上限；请取消保留部分任务（`atelier job keep --undo`），或请运维人员设置 storage.url",
  stars_fill_image_store:
    "保留的任务最多可占用 {limit} MB，即此节点 jobs.image_store_mb_max 的一半；请取消保留部分任务（`atelier job keep --undo`），或请运维人员调高该上限",
  star_needs_result:
    "没有对象存储时，图片为 {width}x{height} 的任务须在得知其字节数后才能保留；请不带 keep 提交，并在任务成功后保留",
  keep_without_result: "任务 {job} 没有可保留的结果：其状态为 {phase}",
  archive_unavailable: "无法读取保留的结果（{reason}）",
  archive_damaged: "保留的对象 {object} 已丢失或损坏；请在对象存储中恢复它",
  backup_failed: "备份失败（{reason}）",
  mark_not_kept: "此节点已不再保留日志条目 {index} 处的状态；请重新放置标记",

  // Webhooks.
  webhooks_need_level: "Webhook 需要功能级别 {needed}，而集群处于级别 {level}",
  webhooks_need_token:
    "Webhook 的签名密钥由集群令牌派生，而此节点没有令牌；请在每个节点上设置 cluster_token",
  webhook_not_allowed:
    "webhook：此 URL 不在设置 webhooks.allow 允许的范围内；请让管理员添加其协议、主机、端口和路径",
  tenant_webhooks_full:
    "该租户未送达的 Webhook 已达到 webhooks.tenant_pending_max 的上限；请检查接收方，稍后重试",
  cluster_webhooks_full: "集群中未送达的 Webhook 已达到上限；请稍后重试，或告知运维人员",
  webhook_missing: "任务 {job} 提交时未指定 Webhook",
  webhook_not_due: "任务 {job} 尚未结束；其 Webhook 将在结束时投递",
};
