/** Chinese for the codes of imports in `node/api/src/messages/image_parameters.rs`. */

export const imports: Record<string, string> = {
  image_graph_too_large:
    "图片的 ComfyUI 节点图计算量过大或生成的文本过多，未被读取；请手动输入参数",
  import_format_unknown: "图片的元数据格式未知；请手动输入参数",
  import_only_placeholders: "保存此图片的节点只写入了占位值；请导入带有节点图的 PNG",
  import_nodes_lost: "节点图中的这些节点影响了图片，但其效果未被导入：{names}",
  import_settings_lost: "图片的这些设置没有对应项，未被导入：{names}",
  import_settings_unread: "无法从图片中读出这些设置，请手动输入：{names}",
  import_value_unsupported: "不支持“{name}: {value}”，未导入，生成的图片会有所不同",
  import_steps_reduced: "步数已从 {steps} 减为上限 {max}，生成的图片会有所不同",
  import_size_scaled:
    "边长须为 {min} 到 {max} 像素，尺寸 {from} 已缩放为 {to}；同一种子在此尺寸下会生成不同的图片",
  import_size_differs: "文件的尺寸是 {own}，但生成时的尺寸是 {used}，已导入后者",
  import_guidance_ignored: "未导入 CFG 值 {scale} 和反向提示词：此模型是蒸馏模型，不使用引导",
  import_output_ambiguous: "节点图保存了多张图片，而文件未说明是哪一张；已导入处理步骤最多的那一张",
  import_batch:
    "此图片属于一批 {count} 张，只有第一张可以重现：ComfyUI 用一个种子生成整批图片的噪声",
  import_stochastic_sampler:
    "采样器 {name} 每一步都会加入噪声，各工具生成噪声的方式不同，图片会有所不同",
  import_sampler_restarted:
    "两个节点共用一个调度，采样器 {name} 在两者之间重新开始；此处连续运行，细节会有所不同",
  import_partial_schedule:
    "某个采样器跳过了部分步骤或噪声，任务无法照做；将运行完整的调度，图片会有所不同",
  import_zeroed_negative:
    "节点图在引导时使用了置零的反向条件（ConditioningZeroOut）；已改用空的反向提示词，图片会有所不同",
  import_special_tokens:
    "提示词含有 <think> 之类的特殊词元，ComfyUI 按词元读取，Atelier 按文字读取，图片会有所不同",
  import_lora_text_encoder:
    "节点图为这些 LoRA 的文本编码器和模型设置了不同的权重，而任务只有一个权重；仅当文件含有文本编码器层时图片才会不同：{names}",
  import_controlnet_differs:
    "ComfyUI 不把提示词传给 ControlNet 的各层，而 Atelier 会传，图片会有所不同",
  import_canny_differs:
    "ComfyUI 的 Canny 模糊方式不同，检测出的边缘也不同；请调整阈值，或直接使用它的边缘图且不做预处理",
  import_inpainting_differs:
    "此图片经过局部重绘；ComfyUI 缩放和混合蒙版的方式不同，蒙版边缘及其外部会有所不同",
  import_latent_pass:
    "某一遍从未解码的潜空间图像开始；此处从经 Lanczos 放大的图片开始，结果会有所不同",
  import_upscaler_replaced: "图片是用 {names} 缩放的；已改用 Lanczos，细节会有所不同",
  import_passes_differ: "后面的采样器与第一个的设置不同，两者都将使用第一个的设置：{names}",
  import_two_jobs: "高分辨率修复原是单独的图生图任务，现作为放大导入，图片会有所不同",
  import_tool_differs: "{tool} 计算调度和噪声的方式不同，同一种子可能生成不同的图片",
  prompt_has_parameters:
    "提示词以一行生成参数结尾，模型会把它当作普通文字，参数不会生效；请删除该行，或导入这些参数",
};

/** For the warnings whose arguments are only in their English text. */
export const importSummaries: Record<string, string> = {
  import_nodes_lost: "部分节点的效果未被导入",
  import_settings_lost: "部分设置没有对应项，未被导入",
  import_settings_unread: "部分设置无法读出，请手动输入",
  import_value_unsupported: "不支持某个值，生成的图片会有所不同",
  import_steps_reduced: "步数已减到上限",
  import_size_scaled: "尺寸已缩放到允许的范围内",
  import_size_differs: "文件的尺寸与生成时的不同",
  import_guidance_ignored: "此模型不使用引导，未导入 CFG 值和反向提示词",
  import_batch: "一批图片中只有第一张可以重现",
  import_stochastic_sampler: "此采样器每一步的噪声无法重现",
  import_sampler_restarted: "分为两个节点的采样将连续运行，细节会有所不同",
  import_lora_text_encoder: "LoRA 的文本编码器权重未被导入",
  import_upscaler_replaced: "已改用 Lanczos 缩放",
  import_passes_differ: "两遍都将使用第一遍的设置",
  import_tool_differs: "同一种子可能生成不同的图片",
  checkpoint_replaced: "此图片由另一个模型文件生成",
  lora_replaced: "LoRA 不是生成该图片时所用的文件",
  controlnet_replaced: "ControlNet 不是生成该图片时所用的文件",
};
