/** Chinese texts for regions, worker health and drills. */

import type { regionsEn } from "./regions-en";
import { regionWordInChinese } from "./stored";

export const regionsZh: typeof regionsEn = {
  regionsTitle: "区域",
  regionsNone: "尚无成员设置区域。设置方法：",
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
  standbySmall: (least) => `备用区域的容量不足主区域的 ${least} %。`,
  standbyOtherModel: (region) => `${region} 的模型版本与主区域不同。`,
  standbyHeld: (active) => `备用区域 ${active} 正在服务，直到运行 atelier region failback。`,
  standbyServes: (active, primary, time) =>
    `备用区域 ${active} 正在服务。${primary} 持续健康 ${time} 后自动切回。`,
  lastSwitch: (when, from, cause) =>
    `上次切换：${when}，从 ${from} 切出，原因：${regionWordInChinese(cause)}。`,
  workerUnresponsive: (node) => `节点 ${node} 已退出调度：健康检查失败。`,
  workerBreakerOpen: (node) => `节点 ${node} 已退出调度：熔断器已打开。`,
  workerRespondsSlowly: (node) => `节点 ${node} 已退出调度：接受请求太慢。`,
  workerSlow: (node) => `节点 ${node} 比同类节点慢数倍，仅在其他节点繁忙时获得任务。`,
  lastDrill: (when, target, passed, rto) =>
    `上次演练：${when}，${regionWordInChinese(target)}，${passed ? "通过" : "未通过"}，恢复时间 ${rto}。`,
  drillNever: "尚未进行过演练。",
  drillDue: (days) => `每 ${days} 天应演练一次。`,
};
