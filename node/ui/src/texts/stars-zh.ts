/** Chinese texts for stars. */

import type { starsEn } from "./stars-en";

const images = (n: number) => `${n.toLocaleString("zh-CN")} 张图片`;

export const starsZh: typeof starsEn = {
  star: "保留",
  unstar: "取消保留",
  starred: "已保留",
  starredArchiving: "已保留，正在复制……",
  starHint: "保留此任务的图片，使其不会过期",
  starArchivesHint: "保留此任务的图片。图片将复制到对象存储，之后无法撤销。",
  starArchivedHint: "已复制到对象存储，无法取消保留。",
  starNotChanged: "保留状态未更改",
  noneStarred: "还没有保留的图片。请在“全部”中点击图片上的“保留”。",
  starsDoNotExpire: "已保留的图片不会过期。",
  starsUnavailable: "此节点目前无法保留图片：请下载需要的图片。",

  starTitle: "保留图片",
  starEffect: "已保留的图片不会过期，之后可以取消保留。",
  starFinal: "保留的图片会复制到对象存储，不会过期，也无法在此删除。",
  starOthers: (n) => `只能保留整个任务，因此还包括未选择的 ${images(n)}。`,
  starCount: (n) => `保留 ${images(n)}`,
  starring: "正在保留",
  starredCount: (n) => `已保留 ${images(n)}。`,

  unstarTitle: "取消保留",
  unstarEffect: "未保留的图片会照常过期。若已结束的任务已达上限，较早的图片会立即被删除。",
  unstarOverdue: (n) => `${images(n)}已超过保留期，将立即被删除。`,
  unstarCount: (n) => `取消保留 ${images(n)}`,
  unstarring: "正在取消保留",
  unstarredCount: (n) => `已取消保留 ${images(n)}。`,
};
