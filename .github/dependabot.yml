version: 2
updates:
  - package-ecosystem: github-actions
    directories: [/, /.github/actions/setup]
    schedule:
      interval: monthly
    groups:
      actions:
        patterns: ["*"]
  - package-ecosystem: cargo
    directories: [/, /fuzz]
    schedule:
      interval: monthly
    groups:
      compatible:
        update-types: [minor, patch]
