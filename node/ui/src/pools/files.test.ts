import { expect, it } from "vitest";
import { elementOf, extensionOf, textOutputs } from "./files";

it("a file is shown and named by its media type", () => {
  const described = ["image/jpeg", "video/mp4", "audio/x-flac", "application/json", "a/../b"].map(
    (media_type) => `${elementOf({ media_type })} ${extensionOf({ media_type })}`,
  );
  expect(described).toEqual(["img jpg", "video mp4", "audio flac", "null json", "null bin"]);
});

it("text outputs leave out files, flags and what is malformed", () => {
  const outputs = { 1: { images: [{ artifact: 0 }], animated: [true] }, 2: { text: ["a", 7] } };
  expect(textOutputs({ ...outputs, 3: null, 4: "x" })).toEqual([["2", "a\n7"]]);
});
