/** The keys of the Generate page, which work wherever the focus is. They are ComfyUI's. */

import { useLayoutEffect } from "preact/hooks";
import { activeBatch } from "./current-image";
import { cancelBatch } from "./submission";

/** Ctrl+Enter generates, and Ctrl+Alt+Enter cancels the batch whose progress is shown. */
export function useShortcuts(generate: () => Promise<void>): void {
  useLayoutEffect(() => {
    const onKey = (event: KeyboardEvent) => {
      const isShortcut = event.key === "Enter" && (event.ctrlKey || event.metaKey);
      if (!isShortcut || event.isComposing || document.querySelector("dialog[open]")) return;
      event.preventDefault();
      if (event.repeat) return;
      if (!event.altKey) void generate();
      else if (activeBatch.value) void cancelBatch(activeBatch.value.key);
    };
    addEventListener("keydown", onKey);
    return () => removeEventListener("keydown", onKey);
  });
}
