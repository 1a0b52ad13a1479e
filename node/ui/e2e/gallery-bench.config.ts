/** Runs the gallery's benchmark, which is not part of the test run. */

import { defineConfig } from "@playwright/test";
import tests from "../playwright.config";

export default defineConfig(tests, {
  testDir: ".",
  testMatch: "gallery-bench.ts",
  timeout: 1_800_000,
  use: { trace: "off", viewport: { width: 1440, height: 900 } },
});
