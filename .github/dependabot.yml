version: 2
updates:
  - package-ecosystem: cargo
    directory: /
    schedule: { interval: weekly }
    groups:
      compatible:
        update-types: [minor, patch]
    # These move with the compiler and the linker: CONTRIBUTING.md has the recipe.
    ignore:
      - dependency-name: "aya*"
  - package-ecosystem: npm
    directory: /swarm-ui
    schedule: { interval: monthly }
    groups:
      page:
        patterns: ["*"]
  - package-ecosystem: github-actions
    directory: /
    schedule: { interval: monthly }
