/** Chinese texts for the prompt box, its history, presets and the form's hints. */

import type { formEn } from "./form-en";

export const formZh: typeof formEn = {
  tokens: (estimate, most) => `约 ${estimate} / ${most} 个词元`,
  tokensHint: "这是按 Z-Image 分词器估算的数量。实际数量超出上限时，任务会给出警告。",
  tokensNear: "结尾可能被截断：",
  tokensOver: "结尾很可能被截断：",

  promptHistory: "历史",
  promptHistoryTitle: "用过的提示词",
  promptHistoryNone: "生成过的提示词会显示在这里。",
  promptHistoryHint: (most) =>
    `保留最近 ${most} 条，退出登录后清除。在提示词框中按 Alt+↑ 和 Alt+↓ 可逐条切换。`,
  promptHistoryClear: "清空历史",
  promptForget: "从历史中移除",
  promptRecalled: "已载入用过的提示词。",

  presets: "预设",
  presetsNone: "还没有预设。",
  presetsHint: "预设包含各项设置和 LoRA，不含种子和图片。它保存在此浏览器中，仅对你的密钥显示。",
  presetName: "将表单保存为",
  presetWithPrompt: "包含提示词",
  presetSave: "保存",
  presetReplace: "替换",
  presetApplied: (name) => `已应用预设“${name}”。`,
  presetDelete: (name) => `删除“${name}”`,
  presetDeleted: (name) => `已删除“${name}”。`,
  presetsFull: (most) => `空间不足：最多可保存 ${most} 个预设，提示词较长时更少。请先删除一个。`,
  presetUnstored: "浏览器存储已满或被禁用，此预设在刷新页面后会丢失。",
  faultPresetName: "请输入名称。",

  reset: "重置",
  resetHint: "清空表单并移除其中的图片",
  formReset: "表单已重置。",
  formUndo: "撤销",

  toyTag: "玩具模型",
  toyNote: "这个玩具模型只会画简单的图标。",
  toyMore: "有哪些？",
  toySize: (side) => `这个玩具模型只认识 ${side} × ${side}。其他尺寸和放大会使图标错乱。`,
  toyUpscale: (side) =>
    `这个玩具模型只认识 ${side} × ${side}，放大会使图标错乱。强度设为 0.05 可保持原图。`,
  toyTitle: "玩具模型会画什么",
  toyAbout: (side) =>
    `它在纯色背景上画一个图标，尺寸为 ${side} × ${side} 像素。其他词语和尺寸只会得到模糊的色块。它用于试用集群，不代表 Z-Image 的质量。`,
  toyIcons: "图标",
  toyPlaces: "位置",
  toyColours: "背景",
  toyExample: "试一个例子",
  toyExampleUsed: "已载入一个例子。",

  sizeSwap: "交换宽高",
  guidanceHint: (guidance, cfg) =>
    `等于 CFG 减 1：这里的 ${guidance} 即 ComfyUI 和 webui 中的 CFG ${cfg}。0 表示关闭。`,
};
