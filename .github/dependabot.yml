version: 2
updates:
  - package-ecosystem: cargo
    directories: [/, /fuzz]
    schedule: {interval: weekly}
    groups:
      compatible: {update-types: [minor, patch]}
  # An update that changes the committed bundle also needs `make dashboard`.
  - package-ecosystem: npm
    directory: /src/client/dashboard/web
    schedule: {interval: monthly}
    groups:
      dashboard: {patterns: ["*"]}
  - package-ecosystem: github-actions
    directory: /
    schedule: {interval: monthly}
