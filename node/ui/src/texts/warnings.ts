/** Translates a job's warnings. They have a code but no arguments, so numbers stay in the English. */

import { templates } from "./messages";

const summaries = new Map(
  Object.entries({
    prompt_truncated: "提示词过长，模型只读取了开头部分",
    image_cropped: "输入图片已居中裁剪",
    mask_stretched: "蒙版已拉伸到输入图片的尺寸",
    strength_below_one_step: "强度不足一步，图片的变化会大于所请求的",
    warnings_omitted: "其余警告已省略",
  }),
);

/** Returns the catalog's text if it needs no arguments, or else a summary with the English. */
export function warningInChinese(code: string, message: string): string {
  const template = templates.get(code);
  if (template && !/\{\w+\}/.test(template)) return template;
  return `${summaries.get(code) ?? "部分请求未按原样执行"}（${message}）`;
}
