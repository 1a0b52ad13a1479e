/** Chinese for the codes in `node/api/src/messages/warnings.rs`. */

export const warnings: Record<string, string> = {
  field_unknown: "已忽略 {field}：不支持该选项，或已被其他字段覆盖",
  guidance_on_distilled_model:
    "已使用引导，但此模型是蒸馏模型：耗时加倍，且通常会损害画质；请不要设置引导",
  steps_on_distilled_model:
    "运行了 {steps} 步，但此模型是按 {usual} 步蒸馏的：步数更多只会更慢，很少能改善图片；请把步数设为 {usual}",
  guidance_scale_ignored: "已忽略 guidance_scale：它必须为正数，且模型须使用引导",
  negative_prompt_unguided: "已忽略 negative_prompt：它需要引导，而引导已关闭或此模型不使用引导",
  cfg_scale_ignored: "请求的 {scale} 未使用：此模型不支持引导",
  negative_prompt_ignored: "未使用：引导已关闭，或此模型不支持引导",
  prompt_weights_ignored: "(...) 和 [...] 的强调无效：此模型不支持词元权重",
  prompt_schedule_ignored: "[a:b:step] 和 [a|b] 已替换为其中一项：所有步骤使用同一提示词",
  prompt_break_ignored: "BREAK 已替换为逗号：提示词整体编码",
  prompt_and_ignored: "AND 按普通单词处理：无法组合多个提示词",
  prompt_hypernetwork_ignored: "已移除 <hypernet:...>：不支持超网络",
  prompt_more_tags_ignored: "提示词中还有其他标签或参数不起作用；删除已报告的内容后即可看到",
  prompt_tag_removed: "已从提示词中移除 {tag}：不支持此标签",
  prompt_syntax_read_as_words: "{syntax} 按普通文字处理：不支持此语法",
  prompt_extra_args_ignored: "<sd_cpp_extra_args>：未使用 {names}：不受支持，或已由请求的字段指定",
  lora_second_weight_ignored:
    "LoRA {name} 对整个模型只有一个权重，实际使用 {weight}；已忽略标签中文本编码器的权重",
  lora_argument_ignored: "LoRA {name} 只接受权重；已忽略 {argument}",
  lora_in_negative_prompt: "已忽略 LoRA {name}：其标签应写在提示词中",
  sampling_needs_upgrade:
    "已使用 Euler 以及默认的调度和噪声：尚有节点未升级，或该任务属于使用同一幂等键的更早请求",
  first_pass_skipped:
    "未使用 steps、sampler 和 scheduler：未设置强度时只放大输入图片；请改设 upscale_steps、upscale_sampler 和 upscale_scheduler",
  control_image_dark: "控制图几乎全黑，起不到多少作用；请把深度图拉伸到从黑到白的完整范围",
  control_image_flat: "控制图只覆盖 255 级中的 {levels} 级，起不到多少作用；请提高对比度",
  input_image_unused:
    "输入图片不起作用：{field} 为 {value} 时，全部 {steps} 步都从纯噪声开始；使用 {needed} 步时请不要超过 {max}",
  input_image_reduced:
    "输入图片在上传时已缩小到 {size}，结果以此为准；请裁剪到最多 2600 万像素，且 PNG 不超过 48 MB",
  input_image_resized:
    "输入图片已从 {from} 缩放到 {to}，蒙版以外的像素也因此改变；只有内置模型在不放大且功能级别达到 26 时才能保持任意尺寸",
  transparency_dropped:
    "生成结果不透明，输入图片的透明区域已变为白色；请先把图片放到所需的背景上，或对结果重新抠图",
  mask_may_be_inverted:
    "已重绘蒙版的不透明区域，但它看起来像一张擦除了一块的图片；要重绘擦除的区域，请反转蒙版或将 mask_channel 设为 transparency，设为 opacity 则不再提示",
  mask_has_colors: "蒙版带有颜色且背景不是黑色，已重绘其浅色区域；请在黑色背景上用白色涂出该区域",
  mask_without_alpha:
    "蒙版没有透明区域，已改为重绘其浅色区域；请擦除该区域，或选择其他 mask_channel",
  mask_rounded:
    "蒙版的灰色区域已取整为黑或白；将 mask_mode 设为 soft 可按灰度混合，设为 hard 则不再提示",
  upscale_stretches: "放大会把 {from} 拉伸为 {to}；使用倍数可保持宽高比",
  control_has_no_step: "ControlNet 不起作用：control_start 和 control_end 之间没有实际运行的步骤",
  upload_name_is_text:
    "节点 {node} 的输入 {input} 是文本，因此其中的“{name}”不指向同名的上传文件；如需加载该文件，请在加载节点自己的输入中填写其名称",
  upload_name_assumed:
    "池中尚无服务器描述过节点 {node} 的类，因此其输入 {input} 中的“{name}”被视为同名文件；如果它是文本，请在 worker 就绪后重新提交",
  upload_overwritten:
    "上传文件“{name}”的旧内容尚未被任何任务使用就已被覆盖，本任务使用的是最新内容；请为每个文件使用不同的名称，或设置 comfy.upload_names=content",
  workflow_credential_removed:
    "已从 extra_data 中移除 {field}，以免它进入备份；付费 API 节点需要在池的 worker 上设置 engine.comfy_org_key_file",
  workflow_option_ignored: "已忽略 {field}：工作流的模型、提示词和种子由其节点图决定",
  lora_repeated: "LoRA {name} 出现了多次，其权重会相加",
  model_replaced: "“{name}”不是此集群的图像模型，已使用内置模型；GET /v1/models 会列出可用名称",
  pool_field_ignored: "已忽略 {field}：它不会发送给池的服务器",
  pool_prompt_uninterpreted: "池的服务器收到的是原样文本：此处不解析权重、LoRA 标签等提示词语法",
};
