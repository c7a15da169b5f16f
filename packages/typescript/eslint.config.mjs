// typescript-eslint does not support TypeScript 7. So package.json installs version 6 as `typescript`, and the
// compiler `tsc` as `@typescript/native`.

import js from "@eslint/js";
import { defineConfig } from "eslint/config";
import typescript from "typescript-eslint";

const nodeGlobals = [
  "AbortController",
  "AbortSignal",
  "Buffer",
  "Response",
  "TransformStream",
  "URL",
  "console",
  "fetch",
  "process",
];

export default defineConfig(
  { ignores: ["dist"] },
  js.configs.recommended,
  { rules: { eqeqeq: ["error", "smart"], "max-len": ["error", 120], "prefer-const": "error" } },
  {
    files: ["src/**/*.ts"],
    extends: [typescript.configs.recommendedTypeChecked],
    languageOptions: { parserOptions: { project: "tsconfig.json" } },
    rules: { "@typescript-eslint/explicit-function-return-type": ["error", { allowExpressions: true }] },
  },
  {
    files: ["**/*.mjs"],
    languageOptions: { globals: Object.fromEntries(nodeGlobals.map((name) => [name, "readonly"])) },
  },
  {
    // The type checker knows the globals of browsers.
    files: ["board/*.js"],
    rules: { "no-undef": "off" },
  },
  {
    // The dashboard's scripts share one scope, so the type checker finds undefined names instead.
    files: ["dashboard/*.js"],
    languageOptions: { sourceType: "script" },
    rules: { "no-undef": "off", "no-unused-vars": ["error", { vars: "local" }] },
  },
);
