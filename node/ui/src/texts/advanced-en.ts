/** The texts of sampling, ControlNet and upscaling, in English. A field's label has its name. */

import { editingEn } from "./editing-en";
import { loraEn } from "./lora-en";

export const advancedEn = {
  ...editingEn,
  ...loraEn,
  sampling: "Sampling",
  sampler: "Sampler",
  scheduler: "Schedule",
  shift: "Shift",
  noise: "Noise",
  noiseDefault: (name: string) => `default (${name})`,
  noiseHint: "With torch noise, a seed starts from the same noise as in ComfyUI and diffusers.",

  control: "ControlNet model",
  control_scale: "Scale",
  control_start: "Start",
  control_end: "End",
  control_preprocess: "Preprocessor",
  canny: "Canny edges",
  canny_low: "Low threshold",
  canny_high: "High threshold",
  controlRange: "ControlNet range",
  controlImage: "Control image",
  controlImageAlt: (name: string) => `Control image ${name}`,
  controlImageFor: (prompt: string) => `Control image for “${prompt}”`,
  controlImageOfJob: "the job's control image",
  controlImageGone: "The control image was deleted, or no node responds. Choose it again.",
  sizeOfControl: "same as control image",

  upscaling: "Upscaling",
  upscale_by: "Upscale",
  upscaleOff: "off",
  upscaleByFactor: "by a factor",
  upscaleToSize: "to a size",
  upscaleOnly: "Upscale only: enlarge the input image itself",
  upscale: "Upscale factor",
  upscale_width: "Final width",
  upscale_height: "Final height",
  upscale_strength: "Upscale strength",
  upscale_steps: "Upscale steps",
  upscale_sampler: "Upscale sampler",
  upscale_scheduler: "Upscale schedule",
  upscale_control: "Tile ControlNet",
  upscale_control_scale: "Tile scale",
  sizeGenerated: "Generated at",
  sizeBeforeUpscaling: "Size before upscaling",
  upscaleThis: "Upscale …",

  choiceNone: "none",
  choiceUnavailable: (name: string) => `${name} (not available)`,
  faultUnavailable: (label: string, name: string) =>
    `${label}: ${name} is not available on this cluster.`,
  faultControlImage: "Choose a control image, or an input image with a mask for inpainting.",
  faultUpscale: "This cluster cannot upscale until all of its nodes are upgraded.",
  faultUpscaleOnly: "“Upscale only” has no first pass. Remove the mask and the ControlNet model.",
  parametersPasted: "Loaded the pasted parameters.",
  inputImageKept: "They are for text-to-image; remove the input image to get the same result.",
  parametersNotRead: (why: string) => `Could not read the pasted parameters: ${why}`,
  importWarning: (_code: string, message: string) =>
    `${message.replace(/^(?!\S*[_.])./, (first) => first.toUpperCase())}.`,
  pngNoMask: "The file does not contain its mask; paint it again.",
  pngNoInputImage: "The file is an upscale of another image; choose that one as the input image.",
  pngNoControlImage: "The file does not contain its control image; choose it under ControlNet.",
  pngNoImg2imgInput:
    "The file was generated from an input image; choose it, and paint the mask if it had one.",
  pngMaybeControlImage:
    "If a control image was used, choose it under ControlNet; inpainting works without one.",
  controlNetReplaced: (name: string) =>
    `The ControlNet ${name} is now another file, so the image will differ.`,
};
