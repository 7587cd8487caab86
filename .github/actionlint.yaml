self-hosted-runner:
  labels: [citadelle]
