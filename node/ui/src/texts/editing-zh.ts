/** The texts of inpainting, outpainting and the Canny preview, in Chinese. */

import type { editingEn } from "./editing-en";

export const editingZh: typeof editingEn = {
  denoise: "降噪",
  denoiseSwitch: "运行全部步数，与 ComfyUI 相同",
  denoiseHint: "不勾选时，数值越低，运行的步数越少。",
  sourceReduced: (size) => `上传时缩小为 ${size}`,
  resultKeepsSize: (size) => `结果为 ${size}。“尺寸”是模型处理时的大小。`,

  inpainting: "局部重绘",
  mask_area: "重绘区域",
  maskAreaWhole: "整张图片",
  maskAreaMasked: "仅蒙版区域",
  maskAreaHint: "“仅蒙版区域”可为小块区域增加细节，并保持大照片的原始尺寸。",
  mask_padding: "边缘预留",
  mask_blur: "羽化",
  mask_mode: "蒙版中的灰色",
  maskModeAuto: "自动",
  maskModeHard: "取黑或白",
  maskModeSoft: "混合",

  outpainting: "扩图",
  outpaint_left: "向左扩展",
  outpaint_top: "向上扩展",
  outpaint_right: "向右扩展",
  outpaint_bottom: "向下扩展",
  outpaintHint: "每一侧要增加的像素数，无需蒙版。",
  outpaintAlt: (size) => `输入图片及其扩展区域，${size}`,

  maskPan: "平移",
  maskZoom: "缩放",
  maskZoomIn: "放大",
  maskZoomOut: "缩小",
  maskZoomFit: "显示整张图片",
  maskViewHint: "用滚轮或 +、− 缩放，按 0 复位；用鼠标右键或 Ctrl+方向键平移。",
  maskTouchHint: "单指涂抹，双指缩放和平移。",
  maskOnlyMargins: "只生成扩展出的区域。",
  maskLoad: "载入……",
  maskLoadHint: "从文件载入蒙版：取其浅色区域，或透明图层上涂抹过的部分",
  maskStretched: (name) => `${name} 的宽高比不同，已拉伸以匹配图片。`,

  cannyAlt: "ControlNet 收到的边缘图",
  cannySize: (size) => `边缘图，${size}。`,
  cannyLoading: "正在检测边缘……",
  cannyFailed: (why) => `无法预览：${why}`,
  cannyOfWhole: "任务会在放大后的蒙版区域内重新检测边缘。",
};
