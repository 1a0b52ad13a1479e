/** Chinese for the codes in `node/http/src/messages.rs`. */

export const http: Record<string, string> = {
  // Capacity and timeouts.
  too_many_requests: "此节点已有 {limit} 个未结束的请求，达到上限；请换一个节点，或稍后重试",
  response_too_large_now:
    "此节点正在发送 {limit_kib} KiB 的响应，达到上限，而此响应有 {kib} KiB；图片已保存，请稍后重试",
  too_many_uploads: "此节点正在接收 {limit_mib} MiB，达到上限；请换一个节点，或稍后重试",
  body_timeout: "请求内容未能在 {seconds} 秒内送达",
  body_stalled: "收到 {bytes} 字节后 {seconds} 秒没有数据",

  // The request's form.
  headers_too_large: "请求头有 {bytes} 字节，最多允许 {max} 字节；请减少 Cookie",
  body_too_large: "请求内容至少有 {bytes} 字节，最多允许 {max} 字节",
  body_incomplete: "连接在 {bytes} 字节后中断（{reason}）；请重新发送",
  body_compressed: "不支持 Content-Encoding {encoding}；请勿压缩请求内容",
  json_required: "Content-Type 应为 application/json，收到的是 {content_type}",
  multipart_required: "Content-Type 应为 multipart/form-data，收到的是“{content_type}”",
  range_not_satisfiable: "范围“{range}”不在 {bytes} 字节之内",
  path_not_found: "没有路径 {path}；GET /openapi.json 会列出所有路径",
  method_not_allowed: "此路径不接受 {method}；GET /openapi.json 会列出可用的方法",
  cross_site: "不接受来自其他网站的浏览器请求；请使用本节点的网页界面",
  unknown_host:
    "打开页面所用的域名 {host} 不受信任（可能被用于 DNS 重绑定）；请把它加入每个节点配置的 listen.hosts，或通过节点的 IP 地址打开页面",

  // Jobs and models.
  job_still_running: "任务 {job} 在 {seconds} 秒内没有结束，仍在继续",
  job_cancelled: "任务 {job} 已取消（{reason}）；如需重新运行，请换一个幂等键",
  job_version_retired:
    "任务 {job} 已取消：它指定的模型版本在运行前已被 {active} 取代；请提交新任务，指定该版本或不指定版本",
  job_failed: "任务 {job} 失败（{reason}）",
  key_cancelled_too_often:
    "使用此幂等键的 {count} 个任务都因客户端断开而取消；请换一个键并延长超时",
  image_index_not_found:
    "任务 {job} 的状态是 {phase}，有 {count} 张图片，没有序号为 {index} 的图片",
  init_image_missing: "缺少输入图片",
  model_not_found: "没有模型“{model}”；可用的有：{available}",
  model_version_not_found: "模型“{model}”没有版本“{version}”；可用的有：{available}",
  not_implemented: "{path}：不支持放大和反推提示词；请使用 /sdapi/v1/txt2img 或 /sdapi/v1/img2img",
};
