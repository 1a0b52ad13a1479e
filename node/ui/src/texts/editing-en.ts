/** The texts of inpainting, outpainting and the Canny preview, in English. */

export const editingEn = {
  denoise: "Denoise",
  denoiseSwitch: "Run all steps, as in ComfyUI",
  denoiseHint: "Without it, a lower value runs fewer steps.",
  sourceReduced: (size: string) => `sent as ${size}`,
  resultKeepsSize: (size: string) =>
    `The result is ${size}. “Size” sets the resolution that the model generates.`,

  inpainting: "Inpainting",
  mask_area: "Inpaint area",
  maskAreaWhole: "whole image",
  maskAreaMasked: "only masked",
  maskAreaHint: "“Only masked” adds detail to a small area, and keeps a large photo at its size.",
  mask_padding: "Padding",
  mask_blur: "Feather",
  mask_mode: "Grey in the mask",
  maskModeAuto: "automatic",
  maskModeHard: "rounded",
  maskModeSoft: "blends",

  outpainting: "Outpainting",
  outpaint_left: "Extend left",
  outpaint_top: "Extend up",
  outpaint_right: "Extend right",
  outpaint_bottom: "Extend down",
  outpaintHint: "Pixels to add on each side. It needs no mask.",
  outpaintAlt: (size: string) => `The input image with its margins, ${size}`,

  maskPan: "Pan",
  maskZoom: "Zoom",
  maskZoomIn: "Zoom in",
  maskZoomOut: "Zoom out",
  maskZoomFit: "Show the whole image",
  maskViewHint: "Zoom with the wheel, + and −; 0 resets. Pan with the right button or Ctrl+arrows.",
  maskTouchHint: "Paint with one finger. Zoom and pan with two.",
  maskOnlyMargins: "Only the added margins are generated.",
  maskLoad: "Load …",
  maskLoadHint: "Load a mask from a file: its light areas, or the paint on a transparent layer",
  maskStretched: (name: string) => `${name} has another aspect ratio, and was stretched to fit.`,

  cannyAlt: "The edges that the ControlNet gets",
  cannySize: (size: string) => `Edges at ${size}.`,
  cannyLoading: "Detecting edges …",
  cannyFailed: (why: string) => `No preview: ${why}`,
  cannyOfWhole: "The job detects them again in the enlarged masked area.",
};
