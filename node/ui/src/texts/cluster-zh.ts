/** Chinese texts for jobs, backups, keys and settings. */

import type { clusterEn } from "./cluster-en";

const OUTCOMES: Record<string, string> = {
  queued: "排队中",
  running: "运行中",
  succeeded: "已成功",
  failed: "已失败",
  cancelled: "已取消",
  interrupted: "已中断",
};

const INTERRUPTIONS: Record<string, string> = {
  declined: "工作节点缺少此任务所需的内存、模型或节点类。",
  unhealthy_worker: "运行失败，原因可能在工作节点。",
  storage: "无法读取或保存文件。",
  engine_lost: "引擎被终止，或其服务器已重启。",
  worker_silent: "工作节点失去响应。",
  worker_restarted: "工作节点已重启。",
  worker_removed: "工作节点已离开集群。",
  returned: "工作节点正在停止或尚未就绪，已交还任务。",
};

const EVENTS: Record<string, (subject: string) => string> = {
  leader_elected: (node) => `节点 ${node} 成为领导者`,
  node_down: (node) => `节点 ${node} 宕机`,
  worker_down: (node) => `工作节点 ${node} 宕机`,
  node_restarted: (node) => `节点 ${node} 已重启`,
  breaker_opened: (node) => `工作节点 ${node} 的熔断器打开`,
  region_switched: (region) => `区域 ${region} 成为活动区域`,
};

const ROLES: Record<string, string> = {
  generate: "本租户的任务和图片。",
  view: "集群状态和设置，不含提示词和图片。",
  operate: "集群状态、所有租户的任务、暂停队列和排空节点。",
  admin: "全部权限，包括设置、模型和密钥。",
};

const SETTING_GROUPS: Record<string, string> = {
  archive: "保留的结果",
  stars: "保留的结果",
  comfy: "池",
  health: "工作节点健康",
  jobs: "任务",
  labels: "图片标识",
  limits: "API 密钥限额",
  members: "成员",
  models: "模型",
  pools: "池",
  queue: "队列",
  regions: "区域",
  retention: "保留期限",
  scaling: "扩缩容",
  webhooks: "Webhook 回调",
};

export const clusterZh: typeof clusterEn = {
  archivePending: "待复制",
  archived: "已复制",
  tabGallery: "图库",
  tabJobs: "任务",
  nodesDown: (nodes) => `节点 ${[nodes].flat().join("、")} 已宕机`,
  nodesDownFix: "请检查该机器、它的网络和 `atelierd`。",
  consequences: (count) => `详情与影响（${count}）`,
  settingsCommon: "常用",
  settingDurationHint: "须带单位 d、h、min、s 或 ms",
  tabKeys: "密钥",
  tabSettings: "设置",
  pageForbidden: (role, needed) =>
    `角色 ${role} 无法打开此页面。请使用 ${needed}、operate 或 admin 密钥登录。`,

  // The job table.
  showJobs: "查看这些任务",
  filterSearch: "提示词或任务 ID",
  filterAny: "不限",
  filterImageJobs: "无（图片任务）",
  servedModel: "托管模型",
  clearFilters: "清除筛选",
  autoRefresh: "自动刷新",
  refreshNow: "刷新",
  noJobsFound: "未找到任务。",
  jobPages: "任务分页",
  jobPageOf: (page, total) => `第 ${page} 页，共 ${total} 个任务`,
  jobPhase: "阶段",
  outcomeName: (outcome) => OUTCOMES[outcome] ?? "未知",
  jobEndpoint: "接口",
  jobAttempts: "尝试次数",
  jobSubmitted: "提交",

  // The cluster's events.
  eventsTitle: "事件",
  eventName: "事件",
  eventEnded: "结束",
  eventText: (kind, subject) => EVENTS[kind]?.(subject) ?? `事件 ${kind}：${subject}`,
  eventRepeats: (count, since) => `自 ${since} 起共 ${count} 次`,

  // The job page.
  copyJobId: "复制 ID",
  jobNotFound: "未找到任务。它已被删除、已过期或属于其他租户。请检查 ID 和密钥。",
  jobTimeline: "时间线",
  jobImages: "图片",
  jobParametersTitle: "参数",
  jobDeadline: "截止时间",
  jobRuntimeLimit: "单次尝试时限",
  jobRetryOf: "重试自",
  attemptTitle: (number) => (number > 0 ? `第 ${number} 次尝试` : "较早的尝试"),
  attemptInterrupted: (cause) => INTERRUPTIONS[cause] ?? "任务已重新排队。",
  attemptResumed: (image, step) =>
    `从检查点继续：${image > 0 ? `第 ${image + 1} 张图片的` : ""}第 ${step} 步之后。`,
  attemptsUnlisted: (count) => `另有 ${count} 次较早的尝试未列出。`,
  interruptedHint: "中断的尝试不计为失败。",
  nextAttemptAt: (time) => `下次尝试最早于 ${time} 开始。`,
  jobCancel: "取消任务",
  jobRetry: "重试任务",
  jobKeep: "保留任务",
  effectJobCancel: "任务将停止，且不返回结果。",
  effectJobRetry: "以相同的参数和种子提交新任务。若已重试过，则打开那次重试。",
  effectJobKeep: "将任务的全部图片复制到对象存储。只有管理员能将其彻底删除。",

  // Backups.
  backupsTitle: "备份",
  objectStorage: "对象存储",
  backupDirectory: (node) => `节点 ${node} 的目录`,
  backupDirectoryHint: "要立即备份到目录，请运行",
  backupsNotConfigured: (node) => `节点 ${node} 未配置备份。`,
  backupsSetup:
    "请在每个节点的配置中添加存储桶，或在两个节点的配置中添加目录，然后重启。其他服务商和加密方式见 docs/guides/object-storage.md 和 docs/guides/backups.md。",
  backupNewest: (age) => `最新的完整备份在 ${age} 前。`,
  backupsNone: "没有完整的备份。",
  backupsFaulty: (count) =>
    `${count} 个备份不完整或已损坏。若没有更新的完整备份，请启动已停止的节点并做全量备份。`,
  backupKind: "类型",
  backupFull: "全量",
  backupIncremental: "增量",
  backupEncrypted: "已加密",
  backupContents: "内容",
  backupHolds: (size, images) => `状态 ${size}，${images} 张图片`,
  backupComplete: "完整",
  backupIncomplete: "不完整",
  backupDamaged: "已损坏",
  backupLacks: (images, files) => `缺少 ${images} 张图片、${files} 个模型文件`,
  backupCopyPlace: "复制位置",
  backUpNow: "立即备份",
  backupMakeFull: "全量备份：重新上传所有图片",
  effectBackup: "将集群备份到对象存储，任务不受影响。下方命令还会备份到目录。",
  backupPending: "备份已开始，完成后会列在此处。若失败，会显示在页面顶部。",

  // Keys.
  keysTitle: "API 密钥",
  keysNone: "还没有密钥。",
  anonymousRole: (role) => `没有密钥的调用者拥有 ${role} 角色。要强制使用密钥，请运行`,
  keyName: "名称",
  keyCreated: "创建时间",
  keyExpires: "过期时间",
  keyExpired: "已过期",
  keyNever: "永不",
  keyOwn: "你的密钥",
  keyCreate: "创建密钥",
  keyDays: "有效天数",
  roleAllows: (role) => ROLES[role] ?? "未知角色。",
  keyShownOnce: (name) => `请立即复制密钥 ${name}，之后无法再次显示。`,
  keyRevoke: "吊销",
  confirmRevoke: (name) => `吊销密钥 ${name}？`,
  effectRevoke: "密钥将失效，其进行中的请求会终止。此操作无法撤销。",
  effectRevokeOwn: "你正在使用此密钥。吊销后将退出登录，需要其他密钥才能再次登录。",

  // Settings.
  searchSettings: "搜索设置",
  noSettingFound: "没有匹配的设置。",
  settingTextHint: "留空则使用默认值。",
  settingListHint: "每行一项。留空则使用默认值。",
  settingGroup: (prefix) => SETTING_GROUPS[prefix] ?? "其他",
};
