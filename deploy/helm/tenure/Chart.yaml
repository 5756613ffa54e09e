apiVersion: v2
name: tenure
description: The operator of Tenure and one cell, the etcd of many hosted control planes
# `make dist` puts the build's version into both.
version: 0.6.0
appVersion: 0.6.0
kubeVersion: ">=1.33.0-0"
