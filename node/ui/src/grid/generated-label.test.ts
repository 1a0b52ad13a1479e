import { expect, it } from "vitest";
import { carryLabel } from "./generated-label";

const chunk = (kind: string, data: string) =>
  `\0\0\0${String.fromCharCode(data.length)}${kind}${data}CRC.`;
const png = (...chunks: string[]) => new Blob(["h".repeat(33), ...chunks, chunk("IEND", "")]);

it("a sheet gets the label of its first labelled image, and no other text", async () => {
  const label = chunk("iTXt", "XML:com.adobe.xmp\0\0\0\0\0<a>/trainedAlgorithmicMedia</a>");
  const prompt = chunk("iTXt", "parameters\0\0\0\0\0/trainedAlgorithmicMedia<");
  const sheet = png();
  expect(await carryLabel([png(prompt), new Blob()], sheet)).toBe(sheet);
  const labelled = await carryLabel([undefined, png(prompt), png(prompt, label)], sheet);
  expect(await labelled.text()).toBe(await png(label).text());
});
