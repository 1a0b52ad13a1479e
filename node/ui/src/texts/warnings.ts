/** Translates a job's warnings. They have a code but no arguments, so numbers stay in the English. */

import { importSummaries } from "./codes/imports";
import { templates } from "./messages";

const summaries = new Map(
  Object.entries({
    prompt_truncated: "提示词过长，模型只读取了开头部分",
    vae_tiled: "工作节点内存不足，VAE 已分块运行，颜色可能不均匀",
    cpu_fallback:
      "工作节点的 GPU 不可用，已改用慢得多的 CPU；运维人员可用 `atelier doctor` 查看解决办法",
    self_test_suspect:
      "工作节点的自检表明图片可能有误或只是噪点；运维人员可用 `atelier doctor` 查看可能的原因",
    variant_guessed:
      "模型类型（Turbo 或基础模型）只是猜测，猜错会导致图片质量差；请运维人员设置 engine.variant",
    variant_changed:
      "任务被接受后模型类型（Turbo 或基础模型）已改变，其步数和引导可能不再合适；如果图片质量差，请重新提交",
    steps_on_distilled_model: "步数远多于此蒸馏模型所需，只会更慢",
    image_cropped: "输入图片已居中裁剪",
    mask_stretched: "蒙版已拉伸到输入图片的尺寸",
    strength_below_one_step: "强度不足一步，图片的变化会大于所请求的",
    control_image_flat: "控制图对比度太低，起不到多少作用",
    input_image_unused: "所有步骤都从纯噪声开始，输入图片不起作用",
    input_image_reduced: "输入图片在上传时已被缩小",
    input_image_resized: "输入图片已被缩放，蒙版以外的像素也因此改变",
    field_unknown: "已忽略未知字段",
    cfg_scale_ignored: "此模型不支持引导，未使用引导系数",
    prompt_tag_removed: "已从提示词中移除不支持的标签",
    prompt_syntax_read_as_words: "不支持的语法按普通文字处理",
    prompt_extra_args_ignored: "未使用 <sd_cpp_extra_args> 中的部分参数",
    lora_second_weight_ignored: "已忽略 LoRA 的文本编码器权重",
    lora_argument_ignored: "已忽略 LoRA 权重以外的参数",
    lora_in_negative_prompt: "已忽略反向提示词中的 LoRA",
    lora_repeated: "同一 LoRA 出现了多次，其权重会相加",
    upscale_stretches: "放大改变了图片的宽高比",
    workflow_credential_removed: "已从工作流中移除凭据",
    workflow_option_ignored: "已忽略不适用于工作流的选项",
    model_replaced: "没有所请求的模型，已使用内置模型",
    pool_field_ignored: "已忽略池不支持的字段",
    pool_size_changed: "服务器返回的尺寸与请求的不同",
    output_not_labelled: "部分输出无法添加 AI 生成标识",
    output_not_stripped: "部分输出的元数据无法移除，其中可能含有提示词",
    outputs_skipped: "ComfyUI 跳过了工作流的部分输出",
    file_not_returned: "工作流的某个节点未返回文件，其保存的内容仅在服务器上",
    foreign_file: "结果中有一张图片由其他任务保存",
    pool_seed_shared: "所有图片使用了同一个种子",
    upload_name_is_text: "文本输入中的文件名未被视为上传文件",
    upload_name_assumed: "未知输入中的文件名被视为上传文件",
    upload_overwritten: "上传文件在使用前已被覆盖",
    previews_dropped: "结果中省略了工作流的部分预览图",
    ...importSummaries,
    warnings_omitted: "其余警告已省略",
  }),
);

/** Returns the catalog's text if it needs no arguments, or else a summary with the English. */
export function warningInChinese(code: string, message: string): string {
  const template = templates.get(code);
  if (template && !/\{\w+\}/.test(template)) return template;
  return `${summaries.get(code) ?? "部分请求未按原样执行"}（${message}）`;
}
