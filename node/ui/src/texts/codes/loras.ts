/** Chinese templates for the messages in `node/api/src/messages/loras.rs`. */

export const loras: Record<string, string> = {
  lora_name_taken: "已有名为“{name}”的 LoRA；请换一个名称，或用 replace=true 替换它",
  lora_uploads_busy: "此节点正在接收 {limit} 个 LoRA，已达上限；请稍后重试",
  lora_upload_too_slow:
    "上传在 {seconds} 秒内收到 {bytes} 字节后停滞；请重新上传，或使用可续传的 `atelier lora add`",
  lora_upload_broken: "上传在 {bytes} 字节处中断，应有 {expected} 字节；请重新上传",
};
