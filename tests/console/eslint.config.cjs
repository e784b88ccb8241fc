// The lints for all JavaScript. Paths are relative to the root of the repository.

const js = require('@eslint/js');
const globals = require('globals');

module.exports = [
  js.configs.recommended,
  { rules: { eqeqeq: 'error', 'prefer-const': 'error' } },
  { files: ['src/**/*.js'], languageOptions: { globals: globals.browser } },
  { files: ['{tests,tools}/**/*.{js,cjs}'], languageOptions: { sourceType: 'commonjs', globals: globals.node } },
];
