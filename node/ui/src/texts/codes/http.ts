/** Chinese for the codes in the HTTP APIs' message catalogs. */

export const http: Record<string, string> = {
  // Capacity and timeouts.
  too_many_requests: "此节点已有 {limit} 个未结束的请求，达到上限；请换一个节点，或稍后重试",
  response_too_large_now:
    "此节点正在发送 {limit_kib} KiB 的响应，达到上限，而此响应有 {kib} KiB；图片已保存，请稍后重试",
  too_many_uploads: "此节点正在接收 {limit_mib} MiB，达到上限；请换一个节点，或稍后重试",
  body_timeout: "请求内容未能在 {seconds} 秒内送达",
  body_stalled: "收到 {bytes} 字节后 {seconds} 秒没有数据",

  // The request's form.
  header_not_utf8: "请求头 {name} 不是有效的 UTF-8；请使用 UTF-8 编码，而不是 Latin-1 或 GBK",
  headers_too_large: "请求头有 {bytes} 字节，最多允许 {max} 字节；请减少 Cookie",
  body_too_large: "请求内容至少有 {bytes} 字节，最多允许 {max} 字节",
  message_too_many_entries: "{field}：一条消息的列表和映射最多允许 {max} 项；请拆分请求",
  message_too_many_fields: "一条消息最多允许 {max} 个字段；请拆分请求",
  message_malformed: "消息应为未压缩的 proto3 格式；请用此服务器的 .proto 文件生成客户端",
  body_incomplete: "连接在 {bytes} 字节后中断（{reason}）；请重新发送",
  body_compressed: "不支持 Content-Encoding {encoding}；请勿压缩请求内容",
  bytes_required:
    "Content-Type 应为 application/octet-stream，实际为 {content_type}；请直接以文件内容作为请求体",
  json_required: "Content-Type 应为 application/json，收到的是 {content_type}",
  multipart_required:
    "Content-Type 应为 multipart/form-data 或 application/json，收到的是“{content_type}”",
  edit_image_missing:
    "{field}：缺少输入图片；请以文件形式发送，或在 JSON 中使用 images[0].image_url",
  edit_images_several: "{field}：应为一张图片，收到了 {count} 张",
  data_url_required:
    "{field}：image_url 应为 base64 编码的 data: URL；此服务器不会下载 URL，也不支持文件 ID",
  edit_field_ignored: "已忽略 {field}；带输入图片的请求请发送到 /v1/images/edits",
  size_field_ignored:
    "已忽略 {field}：其他字段指定了不同的尺寸，或其值不受支持；请只发送 size，例如 1024x768",
  openai_option_ignored: "已忽略 {field}：此模型没有该选项",
  range_not_satisfiable: "范围“{range}”不在 {bytes} 字节之内",
  path_not_found: "没有路径 {path}；GET /openapi.json 会列出所有路径",
  method_not_allowed: "此路径不接受 {method}；GET /openapi.json 会列出可用的方法",
  cross_site:
    "不接受来自其他网站的浏览器请求；如需允许此页面，请把它的源（origin）加入每个节点配置的 listen.cors_origins；如果这是本节点自己的页面，请让代理转发带端口的 Host 头",
  unknown_host:
    "访问此节点所用的域名 {host} 不受信任（可能被用于 DNS 重绑定）；请把它加入每个节点配置的 listen.hosts，或通过节点的 IP 地址访问",

  // stable-diffusion-webui.
  scripts_ignored: "未使用：除 ControlNet 外不支持脚本",
  control_option_ignored: "ControlNet：未使用 {name}：不支持该选项",
  control_without_model: "ControlNet：一个已启用的单元未指定模型，因此未使用",
  image_text_too_long: "图片的“{keyword}”文本超过 {max} 字节，未被读取；请手动输入参数",
  image_json_too_large:
    "图片的“{keyword}”文本超过 {values_max} 个 JSON 值或 {depth_max} 层，未被读取；请手动输入参数",
  infotext_too_large: "生成参数超过 {bytes_max} 字节或 {pairs_max} 项；请只发送提示词和所需的设置",
  control_unit_differs: "已按请求使用 ControlNet 单元，但原图使用的模型、权重、范围或预处理器不同",
  control_first_pass_only:
    "ControlNet 只作用于第一遍；第二遍请添加一个 module 为 tile_resample 且不带图片的单元",
  control_image_missing: "该图片是用 ControlNet 生成的；请在 ControlNet 单元中发送控制图",
  controlnet_replaced: "ControlNet {name} 的文件与生成该图片时所用的不同",
  styles_ignored: "未使用：没有保存的风格；请把它们写入提示词",
  feature_ignored: "未使用：不支持此功能",
  schedule_ignored: "未使用：不支持该噪声调度；可用的见 /sdapi/v1/schedulers",
  noise_option_ignored: "未使用：噪声只取决于种子和尺寸",
  settings_ignored: "未使用：无法更改 {names}",
  sampler_replaced: "请求的是 {requested}，实际使用 {used}；可用的见 /sdapi/v1/samplers",
  checkpoint_replaced: "请求的是 {requested}，实际使用集群提供的 {used}",
  lora_replaced: "LoRA {name} 不是生成该图片时所用的文件",
  input_image_missing:
    "该图片由输入图片生成；请把输入图片发送到 /sdapi/v1/img2img，若还经过放大则发送到 /api/v1/jobs",
  upscaler_replaced: "请求的是 {requested}，实际使用唯一的放大算法 Lanczos",
  steps_reduced: "请求了 {requested} 步，实际使用上限 {max} 步",
  first_init_image_used: "只使用了 {count} 张图片中的第一张",
  init_image_profile_ignored: "无法应用其 ICC 配置文件；颜色按 sRGB 处理",
  init_image_scaled_down: "已缩小到 {width}x{height}，结果也是此尺寸",
  latent_resize_replaced: "请求的是 3，实际使用 0：缩放的是像素而非潜变量",
  latent_fill_replaced:
    "请求的是 {requested}，实际使用 0：该区域用周围颜色填充；如需从噪声开始，请把 denoising_strength 设为 1",
  empty_mask_ignored: "蒙版没有选中任何区域，因此重绘了整张图片；请在黑底上把目标区域涂白",
  empty_mask_changes_nothing: "蒙版没有选中任何区域，因此返回输入图片；请在黑底上把目标区域涂白",
  hires_pass_missing: "第 {image} 张图片只做了放大，没有第二遍生成",
  request_interrupted: "已被客户端中断：返回已完成的图片，没有则返回预览",
  images_skipped: "客户端跳过了第 {images} 张图片；没有剩余图片时返回预览",
  images_unfinished: "缺少部分图片（{reason}）",
  generated_image_unreadable: "无法读取生成的图片（{reason}）",

  // Jobs and models.
  job_cancelled: "任务 {job} 已取消（{reason}）；如需重新运行，请换一个幂等键",
  job_version_retired:
    "任务 {job} 已取消：它指定的模型版本在运行前已被 {active} 取代；请提交新任务，指定该版本或不指定版本",
  job_failed: "任务 {job} 失败（{reason}）",
  image_index_not_found:
    "任务 {job} 的状态是 {phase}，有 {count} 张图片，没有序号为 {index} 的图片",
  comfy_route_unsupported:
    "不提供 {path}：Atelier 只提供 ComfyUI 运行工作流的 API，不含编辑器和自定义节点的路由。请在 ComfyUI 服务器上打开编辑器；Atelier 自己的 API 在 /api/v1 下",
  comfy_free_unsupported: "不支持 /free，因为池中的服务器是共享的；请直接发送给服务器",
  comfy_mask_unsupported: "不支持 /upload/mask；请把蒙版放入图片的透明通道，再发送到 /upload/image",
  comfy_folder_not_found: "池中没有服务器有文件夹“{folder}”；GET /models 会列出各文件夹",
  websocket_required:
    "此路由用于打开 WebSocket（{reason}）；代理必须转发 Upgrade 和 Connection 请求头",
  comfy_file_not_found:
    "没有名为“{name}”的文件；请使用 /history 或 /upload/image 返回的名称。文件会随任务一起删除",
  upload_name_ignored:
    "工作流使用了名称“{original}”，但该上传文件的名称是 {name}；请在工作流中使用 /upload/image 返回的名称",
  upload_expired:
    "上传的文件“{name}”已被擦除，或已为该租户更新的文件腾出空间；请重新上传。管理员可以调高 uploads.tenant_mb_max",
  file_only_downloadable: "该文件超过 {limit} 字节，只能下载；请使用更小的文件",
  masked_too_large: "带蒙版的图片存为 PNG 后超过 {limit} 字节；请缩小原图",
  mask_of_other_size: "蒙版为 {mask} 像素，而原图为 {image}；请发送尺寸相同的蒙版",
  comfy_job_not_found: "该租户没有提示 {id}；它可能已被删除",
  prompt_id_invalid: "prompt_id 应为 1 到 {max} 字节；请发送 UUID，或省略它",
  prompt_id_taken: "prompt_id {id} 已用于其他工作流、client_id 或池；请发送新的 ID，或省略它",
  prompt_id_deleted: "请求 {id} 此前已被接受，现已删除；请发送新的 prompt_id，或省略它",
  prompt_of_other_client:
    "该请求是用其他密钥、从其他地址或通过其他 API 提交的；未做任何更改。请用任务 ID {job} 运行 `atelier job`",
  prompt_job_deleted: "任务 {job} 在结果被读取之前已删除；请重新提交工作流",
  socket_follows_too_many:
    "此节点最多为客户端跟踪 {limit} 个任务，无法再为此客户端跟踪更多；请改为轮询 /history，或使用其他节点",
  init_image_missing: "缺少输入图片",
  served_model_overloaded: "“{model}”的服务器已过载：{detail}；请稍后重试",
  served_reference_down:
    "“{model}”当前可用的工作节点所用的模型与其嵌入的来源不同；请运行 `atelier doctor`，或稍后重试",
  served_model_down:
    "模型“{model}”已有 {seconds} 秒没有可用的工作节点；请查看 `atelier doctor`，或稍后重试",
  response_interrupted: "响应已中断且无法继续：{reason}；请重新发送请求",
  response_incomplete: "任务 {job} 在响应完成之前已结束；请重新发送请求",
  response_deadline_passed: "任务 {job} 未在截止时间前完成；请调大 deadline_s，或稍后重试",
  response_node_stopped: "此节点在响应完成之前已关闭；请将请求发送到其他节点",
  response_too_large: "响应超过 {max} 字节；请拆分输入，或调小 max_tokens",
  model_not_found: "没有模型“{model}”；可用的有：{available}",
  model_is_for_images: "“{model}”是图片模型；请把它的请求发送到 /v1/images/generations",
  model_version_not_found: "模型“{model}”没有版本“{version}”；可用的有：{available}",
  not_implemented: "{path}：不支持放大和反推提示词；请使用 /sdapi/v1/txt2img 或 /sdapi/v1/img2img",
};
