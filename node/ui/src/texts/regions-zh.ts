/** Chinese texts for regions, worker health and drills. */

import type { regionsEn } from "./regions-en";
import { regionWordInChinese } from "./stored";

export const regionsZh: typeof regionsEn = {
  regionsTitle: "区域",
  regionName: "区域",
  regionNodes: "成员",
  regionVoters: "投票成员",
  regionReadySlots: "就绪槽位",
  regionRunning: "运行中的任务",
  regionPrimary: "主区域",
  regionStandby: "备用",
  regionActive: "服务中",
  regionHealthy: "健康",
  regionUnhealthy: "没有就绪的工作节点",
  regionNoEngine: "无引擎",
  regionNoPrimary: "未设置主区域",
  standbyCapacity: (percent) => `备用容量：主区域的 ${percent} %`,
  lastSwitch: (when, from, cause) =>
    `上次切换：${when}，从 ${from} 切出，原因：${regionWordInChinese(cause)}。`,
  lastDrill: (when, target, passed, rto) =>
    `上次演练：${when}，${regionWordInChinese(target)}，${passed ? "通过" : "未通过"}，恢复时间 ${rto}。`,
  drillNever: "尚未进行过演练。",
};
