/** Chinese texts for the image viewer. */

import type { viewerEn } from "./viewer-en";

export const viewerZh: typeof viewerEn = {
  currentImage: "当前图片",
  currentImageNone: "图片生成时会显示在这里。",
  followResults: "跟随新图片",
  recentImages: "最近的图片",
  recentShow: (prompt, seed) => `显示“${prompt}”，种子 ${seed}`,
  recentAll: "全部图片",
  generatePaused: "队列已暂停。任务仍会被接受，并在运维人员恢复队列后开始。",
  faultSeedMax: (most) => `种子：按当前图片数量，最大为 ${most}。`,

  batchCount: (done, total) => `已完成 ${done}/${total}`,
  batchDone: (images, took) => `完成：${images} 张图片，用时 ${took}`,
  batchPartial: (accepted, total) => `集群只接受了 ${total} 张图片中的 ${accepted} 张。`,
  batchProblem: "提交失败，请查看任务列表。",

  viewerEnlarge: "放大查看",
  viewerModel: "模型版本",
  viewerDigest: (name) => `${name} 摘要`,
  viewerFileSize: "文件大小",
  viewerRetention: "保留期限",
  viewerDownloadFailed: (why) => `无法下载：${why}`,
  sendToControl: "用作控制图",
  controlImageTaken: (name) => `已将 ${name} 用作控制图。`,

  reuseOtherModel: (used, active) =>
    `此图片由模型版本 ${used} 生成，而当前版本是 ${active}，因此图片会不同。`,
  reuseRemoved: (name) => `${name} 已被移除。如需复现图片，请联系管理员重新添加。`,
  reuseLoraReplaced: (name) => `LoRA ${name} 已换成另一个文件，因此图片会不同。`,
  reuseLoraUnverified: (name) => `LoRA ${name} 没有可比对的摘要。如果文件已更改，图片会不同。`,
  reuseImageGone: "无法加载该任务的输入图片、蒙版或控制图。请重新选择，否则图片会不同。",
  reuseUnchecked: "无法检查模型和 LoRA 是否已更改，图片可能会不同。",

  compareMark: "对比…",
  compareMarked: "已标记，请选择另一张图片。",
  compareWithMarked: "与已标记的图片对比",
  compareTitle: "对比图片",
  compareSideBySide: "并排",
  compareSlider: "滑块",
  compareSwap: "交换",
  compareDivider: "A 与 B 的分界线",
  compareDifferences: "差异",
  compareIdentical: "两张图片完全相同。",
  compareSameParameters: "参数相同。",
};
