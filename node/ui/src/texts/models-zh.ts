/** Chinese texts for model versions, rollouts and LoRAs. */

import type { modelsEn } from "./models-en";
import { failureInChinese } from "./stored";

const phases: Record<string, string> = {
  fetching: "获取文件",
  probing: "试生成",
  canary: "金丝雀",
  switching: "切换",
  succeeded: "已完成",
  rolled_back: "已回滚",
};

const origins: Record<string, string> = {
  setting: "（由设置指定）",
  schedule: "（依据噪声调度）",
  file_name: "（依据文件名）",
  guess: "（只是猜测，请设置 engine.variant）",
};

const causes: Record<string, string> = {
  requested: "管理员执行了回滚",
  disk_full: "有节点无法存储候选版本",
  load_failed: "候选版本无法加载，或未通过自检",
  probe_failed: "候选版本试生成失败",
  slower: "候选版本太慢",
  jobs_failed: "在候选版本上失败的任务过多",
  canaries_lost: "失去响应的金丝雀节点过多",
  timed_out: "某个阶段超过了期限",
};

export const modelsZh: typeof modelsEn = {
  loras: "LoRA 模型",
  loraAdd: "添加 LoRA……",
  loraWeight: (name) => `${name} 的权重`,
  loraRemove: (name) => `移除 ${name}`,
  faultLoraCount: (most) => `最多 ${most} 个 LoRA。`,

  modelsTitle: "模型",
  modelsNone: "还没有节点加载模型。",
  modelsNeedUpgrade: "模型版本需要功能级别 8。请升级所有节点。",
  policyPinned: "当前版本已固定。",
  policyMajority: "当前版本跟随多数节点。",
  policyMixed: "已允许混用版本，因此不能发布。",
  modelVersions: "模型版本",
  activeVersion: "当前",
  previousVersion: "上一版",
  candidate: "候选",
  storedOn: "存储于",
  nodeIds: (ids) => `节点 ${ids}`,
  noHolder: "没有响应的节点存有它",
  nodesOf: (some, all) => `${some} / ${all} 个节点`,
  added: "添加时间",
  variant: (name, origin) => `类型 ${name}${origins[origin] ?? ""}`,
  addVersionWith: "要添加版本，请运行",

  nodeVersions: "各节点的版本",
  loadedVersion: "已加载的版本",
  canary: "金丝雀",
  getsJobs: "服务中",
  getsNoJobs: "版本不符，不分配任务",
  engineNotReady: "引擎未就绪",
  switchesTo: (name) => `正在切换到 ${name}`,
  differsIn: (files) => `不同的文件：${files}`,
  fetchedBytes: (done, total) => `已获取 ${done}，共 ${total}`,
  storageFault: (kind, name, detail) =>
    `无法${kind === "disk" ? "存储" : "获取"} ${name}：${detail}`,

  rolloutOf: (from, to) => `发布：从 ${from} 到 ${to}`,
  rolloutPhase: (phase) => phases[phase] ?? "未知",
  startedAt: (time) => `开始于 ${time}`,
  fetchedBy: (some, all) => `${all} 个节点中有 ${some} 个已有候选版本的文件。`,
  probingOn: (node) => `节点 ${node} 正在用两个版本试生成图片。`,
  canaryGets: (node, percent) => `节点 ${node} 运行候选版本，承担 ${percent}% 的任务。`,
  awaitsPromotion: "等待手动全量发布。",
  soakLeft: (time) => `其他节点将在 ${time} 后切换。`,
  switchedOn: (some, all) => `${all} 个节点中有 ${some} 个已加载候选版本。`,
  candidateJobs: (succeeded, failed, strikes) =>
    `候选版本上的任务：${succeeded} 个成功，${failed} 个失败` +
    (strikes > 0 ? `，其中 ${strikes} 个随后在稳定版本上成功。` : "。"),
  rollbackCause: (cause, node) =>
    (causes[cause] ?? "已回滚") + (node > 0 ? `（节点 ${node}）` : ""),
  failureText: failureInChinese,
  probeImages: "试生成的图片",
  probeAlt: (prompt, name) => `${name} 生成的“${prompt}”`,
  probeNotRun: "未生成",

  rollOut: "发布",
  promote: "全量发布",
  rollBack: "回滚",
  canaryShare: "金丝雀任务比例（%）",
  soakTime: "观察时间（秒）",
  promoteManually: "停留在金丝雀阶段，直到手动全量发布",
  confirmRollout: (name) => `发布 ${name}？`,
  confirmPromote: (name) => `全量发布 ${name}？`,
  confirmRollBack: (name) => `回滚到 ${name}？`,
  effectRollout: (name) =>
    `所有节点获取 ${name}。先由一个节点测试并承担部分任务，然后其他节点逐个切换。`,
  effectAutomaticRollback: "如果该版本出错或太慢，集群会自动回滚。",
  effectSingleNode: "只有一个节点生成图片：它切换期间任务需要等待。",
  effectPromote: (name) => `其他节点逐个切换到 ${name}。`,
  effectAbort: (name) => `发布结束，已切换的节点重新加载 ${name}。`,
  effectRevert: (name) => `各节点逐个切换到 ${name}，不再试生成。`,
};
