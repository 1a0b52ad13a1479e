/** Chinese texts for pools and workflows. */

import type { poolsEn } from "./pools-en";

export const poolsZh: typeof poolsEn = {
  pool: "服务器池",
  poolsTitle: "服务器池",
  poolProtocol: "协议",
  poolWorkers: "工作节点",
  poolTenants: "租户",
  everyTenant: "全部",
  confirmTenants: (pool) => `更改 ${pool} 的租户`,
  poolTenantsHint: "名称之间用英文逗号分隔，* 表示全部。留空则恢复默认值。",
  poolTrust: "工作流可以读取其他租户的文件，并在池中的服务器上运行代码。只应列出彼此信任的租户。",
  onlyForPool: (pool) => `仅限服务器池 ${pool}`,

  workflowNodes: "工作流节点数",
  workflowInputs: "输入文件",
  workflowNode: (id) => `工作流节点 ${id}`,
  runningNode: (id) => `工作流节点 ${id}`,
  downloadWorkflow: "下载工作流",
  textOutputs: "文本输出",
  jobFiles: "文件",
  moreFiles: (left) => `显示更多（还有 ${left} 个）`,
};
