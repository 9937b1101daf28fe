import js from "@eslint/js";
import globals from "globals";

export default [
  js.configs.recommended,
  // Browser tests need both: they run in Node.js and pass functions to the page.
  { files: ["src/**", "tests/system/dashboard/**", "tests/system/identity/**"], languageOptions: { globals: globals.browser } },
  { ignores: ["src/**"], languageOptions: { globals: globals.node } },
];
