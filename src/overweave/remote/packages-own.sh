# Defines `own LIST`, which prints the packages that Overweave's own transactions have installed.
# A line of the list is "PACKAGE REQUEST": the request is what that transaction was asked to install.
# Earlier versions wrote "PACKAGE" for whatever appeared while they ran, also by another program's transaction.
# Such a line counts only if the package manager's own records confirm it.
confirmed() { # PACKAGE
  if command -v dpkg-query > /dev/null; then
    by=$(ls -tr /var/log/apt/history.log* 2> /dev/null | xargs -r gzip -cdf 2> /dev/null | awk -v name=" $1:" '
      /^Start-Date:/ { by = "another" }
      /^Commandline: apt-get -qq -y -o DPkg::Lock::Timeout=60 -o Dpkg::Use-Pty=0 / { by = "us" }
      /^Install:/ && index($0, name) { last = by }
      END { print last }')
    [ ! "$by" ] || { [ "$by" = us ]; return; }
  fi
  # Without records, only what a tunnel asks for by name, and no firewall needs.
  case $1 in wireguard-tools | wireguard-go) ;; *) false ;; esac
}
own() {
  [ -e "$1" ] || return 0
  sort -u "$1" | while read -r package request; do
    if [ "$request" ] || { [ "$package" ] && confirmed "$package"; }; then echo "$package"; fi
  done | uniq
}
