/** English texts for the image viewer. */

export const viewerEn = {
  currentImage: "Current image",
  currentImageNone: "Your image appears here while it is generated.",
  followResults: "Follow new images",
  recentImages: "Recent images",
  recentShow: (prompt: string, seed: string) => `Show “${prompt}”, seed ${seed}`,
  recentAll: "All images",
  generatePaused: "The queue is paused. Jobs are accepted, and start when an operator resumes it.",
  faultSeedMax: (most: string) => `Seed: at most ${most} for this number of images.`,

  batchCount: (done: number, total: number) => `${done} of ${total} done`,
  batchDone: (images: number, took: string) => `Done: ${images} images in ${took}`,
  batchPartial: (accepted: number, total: number) =>
    `The cluster accepted only ${accepted} of ${total} images.`,
  batchProblem: "Submitting failed; see “Your jobs”.",
  batchFailed: "A job failed; see “Your jobs”.",
  adviceDeadline: "Time in the queue counts too. Generate again, perhaps with a higher priority.",
  adviceMemory: "Choose a smaller size or upscale factor, or leave out the ControlNet.",
  adviceRuntime: "Choose fewer steps or a smaller size.",
  adviceInput: "Choose the input image again, and generate.",
  adviceWorker: "The workers failed. Generate again; if that fails too, tell an operator.",
  adviceAdapters: (names: string) => `Try it without ${names}.`,

  reuseShort: "Reuse",
  vary: "Vary",
  varyHint: "Vary: generate again with another seed",
  inpaint: "Inpaint",
  inpaintHint: "Inpaint: paint over a part to generate it again",
  inputShort: "img2img",
  controlShort: "ControlNet",
  upscaleTitle: "Upscale this image",
  upscaleHint:
    "Enlarges the image and refines it with its own prompt and seed. A higher strength changes more.",
  upscaleResult: (size: string) => `Result: about ${size}`,
  upscaleStart: "Upscale",
  guidanceWithCfg: (guidance: number, cfg: number) => `${guidance} (CFG ${cfg})`,
  viewerTotalTime: "Total time",
  viewerWithQueue: (took: string) => `${took}, with the queue`,
  viewerEnlarge: "Enlarge",
  viewerModel: "Model version",
  viewerDigest: (name: string) => `${name} digest`,
  viewerFileSize: "File size",
  viewerRetention: "Retention",
  viewerDownloadFailed: (why: string) => `Could not download: ${why}`,
  sendToControl: "Send to ControlNet",
  controlImageTaken: (name: string) => `Using ${name} as the control image.`,

  reuseOtherModel: (used: string, active: string) =>
    `This image is from model version ${used}, but ${active} is active, so the image will differ.`,
  reuseRemoved: (name: string) =>
    `The ${name} was removed. To reproduce the image, ask an administrator to add it again.`,
  reuseLoraReplaced: (name: string) =>
    `The LoRA ${name} is now another file, so the image will differ.`,
  reuseLoraUnverified: (name: string) =>
    `The LoRA ${name} has no digest to compare. If its file has changed, the image will differ.`,
  reuseImageGone:
    "The job's input image, mask or control image could not be loaded. Choose it again, or the image will differ.",
  reuseUnchecked:
    "Could not check whether the model and LoRAs have changed, so the image may differ.",

  compareMark: "Compare …",
  compareMarked: "Marked. Now choose the other image.",
  compareWithMarked: "Compare with marked",
  compareTitle: "Compare images",
  compareSideBySide: "Side by side",
  compareSlider: "Slider",
  compareSwap: "Swap",
  compareDivider: "Divider between A and B",
  compareDifferences: "Differences",
  compareIdentical: "The images are identical.",
  compareSameParameters: "The parameters are the same.",
};
