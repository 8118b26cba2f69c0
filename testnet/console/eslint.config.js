// Run from the root of the repository: see .ci/test-console.
import js from "@eslint/js";
import globals from "globals";

export default [
  js.configs.recommended,
  { rules: { eqeqeq: "error", "prefer-const": "error", "no-implicit-globals": "error" } },
  { files: ["crates/platform/ui/assets/*.js"], languageOptions: { globals: globals.browser } },
  { files: ["crates/platform/ui/map/*.mjs"], languageOptions: { globals: globals.node } },
  // Tests also hold functions that run in the page.
  { files: ["testnet/console/*.js"], languageOptions: { globals: { ...globals.node, ...globals.browser } } },
];
