/** English texts for the prompt box, its history, presets and the form's hints. */

export const formEn = {
  tokens: (estimate: number, most: number) => `about ${estimate} of ${most} tokens`,
  tokensHint:
    "An estimate for Z-Image's tokenizer. The job warns if the exact count is over the limit.",
  tokensNear: "The end may be cut off:",
  tokensOver: "The end is probably cut off:",

  promptHistory: "History",
  promptHistoryTitle: "Earlier prompts",
  promptHistoryNone: "The prompts that you generate appear here.",
  promptHistoryHint: (most: number) =>
    `The last ${most}, until you sign out. Alt+↑ and Alt+↓ in the prompt step through them.`,
  promptHistoryClear: "Clear history",
  promptForget: "Remove from the history",
  promptRecalled: "Loaded an earlier prompt.",

  presets: "Presets",
  presetsNone: "No presets yet.",
  presetsHint:
    "A preset has the settings and LoRAs, without the seed and images. This browser stores it for your key.",
  presetName: "Save the form as",
  presetWithPrompt: "Include the prompt",
  presetSave: "Save",
  presetReplace: "Replace",
  presetApplied: (name: string) => `Applied the preset “${name}”.`,
  presetDelete: (name: string) => `Delete “${name}”`,
  presetDeleted: (name: string) => `Deleted “${name}”.`,
  presetsFull: (most: number) =>
    `There is no room: at most ${most} presets fit, and fewer with long prompts. Delete one first.`,
  presetUnstored:
    "The browser's storage is full or blocked, so this preset lasts only until you reload.",
  faultPresetName: "Enter a name.",

  reset: "Reset",
  resetHint: "Empties the form and removes its images",
  formReset: "The form was reset.",
  formUndo: "Undo",

  toyTag: "toy",
  toyNote: "This toy model draws only simple icons.",
  toyMore: "Which?",
  toySize: (side: number) =>
    `This toy model knows only ${side} × ${side}. Other sizes and upscaling garble its icons.`,
  toyUpscale: (side: number) =>
    `This toy model knows only ${side} × ${side}, so upscaling garbles its icons. A strength of 0.05 keeps the image.`,
  toyTitle: "What the toy model can draw",
  toyAbout: (side: number) =>
    `It draws one icon on a plain background, at ${side} × ${side} pixels. Other words and sizes give smears. It is for trying the cluster, and says nothing about Z-Image's quality.`,
  toyIcons: "Icons",
  toyPlaces: "Places",
  toyColours: "Backgrounds",
  toyExample: "Try an example",
  toyExampleUsed: "Loaded an example.",

  sizeSwap: "Swap the sides",
  guidanceHint: (guidance: number, cfg: number) =>
    `CFG scale minus 1: ${guidance} here is CFG ${cfg} in ComfyUI and the webui. 0 turns it off.`,
};
