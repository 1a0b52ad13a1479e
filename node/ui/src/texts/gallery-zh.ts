/** Chinese texts for the gallery. */

import type { galleryEn } from "./gallery-en";

const number = (n: number) => n.toLocaleString("zh-CN");
const images = (n: number) => `${number(n)} 张图片`;

export const galleryZh: typeof galleryEn = {
  galleryImages: "图片",
  galleryAll: "全部",
  galleryCount: (n, more) => `${more ? "已加载 " : ""}${images(n)}`,
  galleryFull: "图库已达到数量上限。请通过搜索查找更早的图片。",
  galleryKeptFailed: (why) => `列表中可能缺少部分已保留的图片，正在重试。原因：${why}`,
  galleryDamaged: (n, ids) =>
    `对象存储中有 ${n} 个已保留的任务损坏，无法显示，包括 ${ids}。请联系管理员恢复其文件。`,

  galleryRetention: (age, jobs) =>
    `图片在 ${age}后删除；集群中已结束的任务超过 ${number(jobs)} 个时会提前删除。`,
  galleryExpiresIn: (time) => `${time}后过期`,
  galleryExpiresNow: "即将过期",

  gallerySelection: "所选图片",
  gallerySelectImage: (prompt, seed) => `选择“${prompt}”，种子 ${seed}`,
  gallerySelectAll: "全选",
  gallerySelected: (n, size) => `已选 ${number(n)} 张，${size}`,
  galleryClear: "取消选择",
  galleryKeys: "方向键移动 · 空格键选择 · Shift 连选 · K 保留 · Enter 打开",
  galleryCompare: "对比",
  galleryCompareHint: "对比所选的两张图片",
  galleryCancelled: "已取消。",
  galleryStopped: (why) => `操作中断，请减少图片数量后重试。原因：${why}`,
  galleryFailed: (n) => `${images(n)}失败：`,
  galleryAndMore: (n) => `另有 ${number(n)} 张`,
  gallerySelectFailed: "选择失败的图片",

  galleryZip: "下载 zip",
  galleryZipHint: (size) => `带参数的 PNG，每个 zip 文件最大约 ${size}`,
  galleryDownloading: (parts, size) =>
    parts > 1
      ? `正在分 ${parts} 个文件下载，每个最大 ${size}。如浏览器询问，请允许下载多个文件。`
      : "正在下载",
  galleryDownloaded: (n) => `已下载 ${images(n)}。`,

  galleryDelete: "删除",
  galleryDeleteNeedsKey: "使用 API 密钥登录后才能删除图片",
  galleryDeleteTitle: "删除图片",
  galleryDeleteFinal: "删除后无法恢复。",
  galleryKeptNotDeleted: "已保留的图片不会被删除。",
  galleryKeptSelected: (n) => `因已保留而跳过：${images(n)}。`,
  gallerySharedJobs: (n) =>
    `任务只能整体删除。除非同时删除同一任务的其他图片，否则所选的 ${images(n)}不会被删除。`,
  galleryDeleteOthers: (n) => `同时删除我未选择的 ${images(n)}`,
  galleryTenants: (names) => `受影响的租户：${names}`,
  galleryDeleteCount: (n) => `删除 ${images(n)}`,
  galleryDeleting: "正在删除……",
  galleryDeleted: (n) => `已删除 ${images(n)}。`,
  galleryAlreadyGone: (n) => `${images(n)}此前已从集群中清除。`,
  galleryUnfinished: "任务尚未结束，请先取消。",
};
