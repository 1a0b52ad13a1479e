/** Chinese texts for ephemeral workers, scaling, usage and the limits of API keys. */

import type { WorkerState } from "../cluster/workers";
import type { fleetEn } from "./fleet-en";

const WAITING: Record<string, string> = {
  no_worker: "正在等待工作节点启动",
  paused: "正在等待队列恢复",
  storage: "正在等待已满或不可用的存储恢复",
  unhealthy_worker: "正在等待健康的工作节点",
};

const WORKER_STATES: Record<WorkerState, string> = {
  unfit: "引擎无法启动",
  suspect: "图片可能有误",
  cpu: "GPU 未使用",
  hot: "GPU 过热",
  restarting: "引擎反复重启",
  detached: "未连接",
  loading: "加载中",
  none: "没有引擎",
  draining: "排空中",
  ready: "就绪",
  gone: "已离线",
  unknown: "未知",
};

export const fleetZh: typeof fleetEn = {
  workerState: (state) => WORKER_STATES[state] ?? WORKER_STATES.unknown,
  workerHost: "主机",
  workerKey: "密钥",
  workerClusterToken: "（集群令牌）",
  workerAttachedTo: "连接到",
  workerGpu: "GPU 与温度",
  workerFault: "故障",
  workerRestarts: (restarts) => `引擎已重启 ${restarts} 次`,
  workerSearch: "搜索工作节点",
  moreRows: (rows) => `另有 ${rows} 个未显示。列出全部：`,
  moreNodes: (nodes) => `另有 ${nodes} 个`,
  workerKeyCreateWith: "工作节点的密钥包含在其令牌中。创建方法：",
  effectRevokeWorker: "使用它的工作节点会立即被移除，其任务回到队列。此操作无法撤销。",
  waitingReason: (reason) => WAITING[reason] ?? "等待中",

  scalingTitle: "扩缩容",
  slotsNeeded: "所需槽位",
  ephemeralSlotsNeeded: "其中临时槽位",
  ephemeralWorkers: "临时工作节点",
  unusableWorkers: "其中不可用",
  scalingStale: "此节点已断开或落后，这些数字可能已过时。请勿据此扩缩容。",
  backlog: "积压",
  scalingHint: (seconds) => `所需槽位可在 ${seconds} 秒内完成等待中和运行中的任务。`,
  jobsWithoutWorker: (jobs) => `没有就绪的工作节点，${jobs} 个任务在等待。`,

  usageTitle: "用量",
  usagePeriod: "时间范围",
  usageDays: (days) => (days === 1 ? "今天" : `最近 ${days} 天`),
  usageDownload: "下载 CSV",
  usageNone: "这段时间没有成功的任务。",
  usageRange: (since, until) => `${since} 至 ${until}（UTC）的用量。`,
  usageMore: (tenants) => `另有 ${tenants} 个租户未显示；atelier usage 会列出全部。`,
  otherTenants: "（其他）",
  megapixelSteps: "百万像素·步",
  engineSeconds: "引擎用时（秒）",
  usageTokens: "词元",

  keyLimits: "限额",
  jobs_per_minute: "每分钟任务数",
  images_per_day: "每天图片数（UTC）",
  limitedJobs: (limit) => `每分钟 ${limit} 个任务`,
  limitedImages: (limit) => `每天 ${limit} 张图片`,
  confirmLimits: (name) => `设置密钥 ${name} 的限额`,
  effectLimits: "超出限额的请求会被拒绝，直到该周期结束。0 表示不限。以后同名的密钥沿用这些限额。",
};
